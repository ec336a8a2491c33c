//! Registers metrics, with one description of each.

use std::{any::type_name, fmt, marker::PhantomData};

use andante_api::v1;
use andante_campaign::proto;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Metric, Registry, Unit},
};

/// What a metric is, for the documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Complete name, as scraped (without `_bucket`, `_sum`, `_count`).
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// Its unit.
    pub unit: &'static str,
    /// Its meaning.
    pub help: &'static str,
}

/// Registers metrics and keeps their descriptions.
pub(super) struct Registrar {
    pub(super) registry: Registry,
    pub(super) descriptions: Vec<Description>,
}

impl Registrar {
    pub(super) fn new() -> Self {
        Self { registry: Registry::with_prefix("andante"), descriptions: Vec::new() }
    }

    /// Registers a metric; the returned one shares its values with the registry.
    pub(super) fn add<M: Registered>(&mut self, name: &'static str, unit: &'static str, help: &'static str) -> M {
        M::register(self, name, unit, help)
    }
}

/// What can be registered: a metric of the library, or several with one name.
pub(super) trait Registered {
    fn register(registrar: &mut Registrar, name: &'static str, unit: &'static str, help: &'static str) -> Self;
}

impl<M: Metric + Default + Clone> Registered for M {
    fn register(registrar: &mut Registrar, name: &'static str, unit: &'static str, help: &'static str) -> Self {
        let metric = M::default();
        let (kind, suffix) = match metric.metric_type().as_str() {
            "counter" => ("counter", "_total"),
            "histogram" => ("histogram", ""),
            _ => ("gauge", ""),
        };
        let name_and_unit = format!("andante_{name}_{unit}{suffix}");
        registrar.descriptions.push(Description { name: name_and_unit, kind, unit, help });
        registrar.registry.register_with_unit(name, help, Unit::Other(unit.to_owned()), metric.clone());
        metric
    }
}

/// A label with one name and few values.
pub(super) type Label<V> = [(&'static str, V); 1];

/// A gauge per shard, node or campaign. Finding one takes a lock.
pub(super) type GaugeBy<V> = Family<Label<V>, Gauge>;

/// The same for counters.
pub(super) type TotalBy<V> = Family<Label<V>, Counter>;

/// The same for numbers with decimals.
pub(super) type ShareBy<V> = Family<Label<V>, Gauge<f64, std::sync::atomic::AtomicU64>>;

/// A counter for each value of an enum, found without a lock.
pub(super) struct CounterBy<E> {
    counters: Box<[Counter]>,
    by: PhantomData<fn(E)>,
}

/// An enum of a .proto file whose values label counters.
pub(super) trait LabelValue: Into<i32> {
    /// Name of the label.
    const LABEL: &'static str;
    /// What the names of all values begin with.
    const PREFIX: &'static str;

    /// Name of the value with this number.
    fn name(number: i32) -> Option<&'static str>;
}

impl<E: LabelValue> CounterBy<E> {
    pub(super) fn inc(&self, value: E) {
        let number: i32 = value.into();
        self.counters[number as usize].inc();
    }

    /// The sum of the counters of these values.
    pub(super) fn sum<const N: usize>(&self, values: [E; N]) -> u64 {
        values.into_iter().map(|value| self.counters[value.into() as usize].get()).sum()
    }

    pub(super) fn total(&self) -> u64 {
        self.counters.iter().map(Counter::get).sum()
    }
}

impl<E: LabelValue> Registered for CounterBy<E> {
    fn register(registrar: &mut Registrar, name: &'static str, unit: &'static str, help: &'static str) -> Self {
        let family: Family<Label<String>, Counter> = registrar.add(name, unit, help);
        // `OUTCOME_STATUS_BILLED` is the label value `billed`.
        let label_value = |name: &str| name.trim_start_matches(E::PREFIX).to_ascii_lowercase();
        let values = (0..).map_while(E::name).map(label_value);
        let counters = values.map(|value| family.get_or_create(&[(E::LABEL, value)]).clone()).collect();
        Self { counters, by: PhantomData }
    }
}

impl<E> fmt::Debug for CounterBy<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CounterBy<{}>", type_name::<E>())
    }
}

impl LabelValue for v1::MissingReason {
    const LABEL: &'static str = "reason";
    const PREFIX: &'static str = "MISSING_REASON_";

    fn name(number: i32) -> Option<&'static str> {
        Self::try_from(number).ok().map(|value| value.as_str_name())
    }
}

impl LabelValue for v1::ClaimStatus {
    const LABEL: &'static str = "status";
    const PREFIX: &'static str = "CLAIM_STATUS_";

    fn name(number: i32) -> Option<&'static str> {
        Self::try_from(number).ok().map(|value| value.as_str_name())
    }
}

impl LabelValue for v1::OutcomeStatus {
    const LABEL: &'static str = "status";
    const PREFIX: &'static str = "OUTCOME_STATUS_";

    fn name(number: i32) -> Option<&'static str> {
        Self::try_from(number).ok().map(|value| value.as_str_name())
    }
}

impl LabelValue for v1::ReversalStatus {
    const LABEL: &'static str = "status";
    const PREFIX: &'static str = "REVERSAL_STATUS_";

    fn name(number: i32) -> Option<&'static str> {
        Self::try_from(number).ok().map(|value| value.as_str_name())
    }
}

impl LabelValue for proto::GrantStatus {
    const LABEL: &'static str = "status";
    const PREFIX: &'static str = "GRANT_STATUS_";

    fn name(number: i32) -> Option<&'static str> {
        Self::try_from(number).ok().map(|value| value.as_str_name())
    }
}

//! The listeners' weeks that the cluster has learned, for the campaigns of this node.

use std::{collections::BTreeMap, sync::Arc};

use andante_campaign::{
    markets::typical_shape,
    traffic::Shape,
    week::{Learned, together},
};
use arc_swap::ArcSwap;

/// Most lists of markets whose weeks are kept. Those of further lists are computed each time, which takes some 10 us.
const LISTS_MAX: usize = 1_024;

/// What is known of the markets' weeks, read without locks. The node keeps it current.
#[derive(Default)]
pub struct MarketWeeks {
    known: ArcSwap<Known>,
}

#[derive(Default)]
struct Known {
    markets: BTreeMap<String, Arc<Learned>>,
    /// The weeks that were asked for, by their markets.
    lists: papaya::HashMap<Vec<String>, Arc<Shape>>,
}

impl MarketWeeks {
    /// The expected week of a campaign in these markets; none means all. Typical where nothing was learned.
    pub fn shape(&self, markets: &[String]) -> Arc<Shape> {
        let known = self.known.load();
        let lists = known.lists.pin();
        if let Some(shape) = lists.get(markets) {
            return shape.clone();
        }
        let shape = Arc::new(known.shape(markets));
        if lists.len() < LISTS_MAX {
            lists.insert(markets.to_vec(), shape.clone());
        }
        shape
    }

    /// Takes over what was learned of some markets. Only one task calls this.
    pub fn learn(&self, news: Vec<(String, Learned)>) {
        let mut markets = self.known.load().markets.clone();
        markets.extend(news.into_iter().map(|(market, learned)| (market, Arc::new(learned))));
        self.known.store(Arc::new(Known { markets, lists: papaya::HashMap::default() }));
    }
}

impl Known {
    fn shape(&self, markets: &[String]) -> Shape {
        let learned = if markets.is_empty() {
            together(self.markets.values().map(|learned| &**learned))
        } else {
            together(markets.iter().filter_map(|market| self.markets.get(market)).map(|learned| &**learned))
        };
        learned.unwrap_or_else(|| typical_shape(markets))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn campaigns_expect_what_was_learned_of_their_markets_and_else_what_is_typical() {
        let weeks = MarketWeeks::default();
        let list = |markets: &[&str]| markets.iter().map(|market| (*market).to_owned()).collect::<Vec<_>>();
        let all = list(&[]);
        let both = list(&["JP", "SE"]);
        let other = list(&["BR"]);
        assert_eq!(*weeks.shape(&all), typical_shape(&all));
        assert_eq!(*weeks.shape(&both), typical_shape(&both));

        let seen = Shape::from_weights(&std::array::from_fn(|hour| hour as f64));
        weeks.learn(vec![("SE".into(), Learned { shape: seen.clone(), requests_per_hour: 5.0, newest_hour: 9 })]);
        for markets in [&all, &both] {
            let expected = weeks.shape(markets);
            let apart = expected.weights().into_iter().zip(seen.weights()).map(|(a, b)| (a - b).abs());
            assert!(apart.fold(0.0, f64::max) < 1e-9, "nobody listens in other markets");
        }
        assert_eq!(*weeks.shape(&other), typical_shape(&other));
        assert!(Arc::ptr_eq(&weeks.shape(&other), &weeks.shape(&other)));
    }
}

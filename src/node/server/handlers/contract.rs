//! Calls that no handler could answer: without TLS on a port that has it, of unknown methods, in unknown compressions.

use std::collections::HashMap;

use andante_api::{DOMAIN, reason};
use andante_base::rpc::Method;
use http::{HeaderValue, Request};
use tonic::{Code, Status, metadata::MetadataValue};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::incoming::Arrival;

/// gRPC clients call it by themselves, and use no connection on which it fails, unless it does not exist.
const WATCH_HEALTH: &str = "/grpc.health.v1.Health/Watch";
/// Methods of the other services: health and reflection.
const OTHERS: [&str; 5] = [
    super::health::LIST,
    "/grpc.health.v1.Health/Check",
    WATCH_HEALTH,
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// The most that an error repeats of a path: clients limit the size of headers.
const PATH_BYTES_MAX: usize = 200;

/// The compression of a request, and those that its answer may have.
const ENCODING: &str = "grpc-encoding";
const ACCEPTED_ENCODINGS: &str = "grpc-accept-encoding";

/// Refuses a client that does not use TLS although the port has it.
pub(super) fn check_tls<B>(request: &Request<B>) -> Result<(), Status> {
    if !request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.lacks_tls) {
        return Ok(());
    }
    let text = "this port uses TLS. Connect with TLS and trust the cluster's certificate authority (--ca). `andante \
                access ca` fetches its certificate";
    // So the client's calls arrive, and their errors tell the cause.
    let code = if request.uri().path() == WATCH_HEALTH { Code::Unimplemented } else { Code::FailedPrecondition };
    Err(refusal(code, reason::TLS_NEEDED, text.to_owned()))
}

/// Refuses an unknown method. `method`: that of the path, if it is one of `andante.v1`.
pub(super) fn check_method<B>(method: Option<Method>, request: &Request<B>) -> Result<(), Status> {
    let path = request.uri().path();
    if method.is_some() || OTHERS.contains(&path) {
        return Ok(());
    }
    let path = path.trim_start_matches('/');
    // Paths are ASCII.
    let path = path.get(..PATH_BYTES_MAX).unwrap_or(path);
    let (service, name) = path.split_once('/').unwrap_or((path, ""));
    let text = if path == "andante.v1.OwnerService/SetCreditLimit" {
        "SetCreditLimit is gone. Set the term `credit_limit_micros` with SetTerms".to_owned()
    } else if service == "andante.v1.ScoreService" {
        "Score and Claim are gone. Call BuildSlate, or GetScores and FinishSlate, of andante.v1.SlateService".to_owned()
    } else if Method::SERVICES.contains(&service) {
        format!("{service} has no method {name:?}")
    } else {
        format!("there is no service {service:?}. Use server reflection to list the services")
    };
    Err(refusal(Code::Unimplemented, reason::NO_SUCH_METHOD, text))
}

/// Refuses a request that is compressed with something else than gzip. Its answer will be compressed like the request:
/// nearly all clients accept gzip, but only some want to pay for it.
pub(super) fn check_compression<B>(request: &mut Request<B>) -> Result<(), Status> {
    let headers = request.headers_mut();
    let unknown = match headers.get(ENCODING).map(HeaderValue::as_bytes) {
        Some(b"gzip") => return Ok(()),
        None | Some(b"identity") => {
            headers.remove(ACCEPTED_ENCODINGS);
            return Ok(());
        }
        Some(unknown) => String::from_utf8_lossy(unknown),
    };
    let text = format!("the compression {unknown:?} is not supported. Use gzip or no compression");
    let mut status = refusal(Code::Unimplemented, reason::UNSUPPORTED, text);
    status.metadata_mut().insert(ACCEPTED_ENCODINGS, MetadataValue::from_static("gzip,identity"));
    Err(status)
}

fn refusal(code: Code, reason: &str, text: String) -> Status {
    Status::with_error_details(code, text, ErrorDetails::with_error_info(reason, DOMAIN, HashMap::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(path: &str, headers: &[(&'static str, &'static str)]) -> Request<()> {
        let builder = Request::builder().uri(path);
        headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value)).body(()).unwrap()
    }

    fn why(refused: Result<(), Status>) -> (Code, String, String) {
        let status = refused.expect_err("is refused");
        let reason = status.get_details_error_info().expect("ErrorInfo is always there").reason;
        (status.code(), reason, status.message().to_owned())
    }

    #[test]
    fn an_unknown_method_is_named() {
        let long = format!("/{}", "x".repeat(10_000));
        for (path, named) in [
            ("/andante.v1.ScoreService/Claim", "Score and Claim are gone. Call BuildSlate"),
            ("/andante.v1.SlateService/Scores", "andante.v1.SlateService has no method \"Scores\""),
            ("/andante.v1.SlateService/", "andante.v1.SlateService has no method \"\""),
            ("/andante.v2.ScoreService/Score", "there is no service \"andante.v2.ScoreService\""),
            ("/andante.v1.OwnerService/SetCreditLimit", "SetCreditLimit is gone. Set the term"),
            ("/", "there is no service \"\""),
            (long.as_str(), "there is no service"),
        ] {
            let (code, reason, text) = why(check_method(None, &request(path, &[])));
            assert_eq!((code, reason.as_str()), (Code::Unimplemented, reason::NO_SUCH_METHOD), "{path}");
            assert!(text.starts_with(named) && text.len() < 400, "{text}");
        }
        assert!(check_method(Some(Method::BuildSlate), &request(Method::BuildSlate.path(), &[])).is_ok());
        assert!(OTHERS.iter().all(|path| check_method(None, &request(path, &[])).is_ok()));
    }

    #[test]
    fn answers_may_be_compressed_only_if_the_request_is() {
        for (encoding, kept) in [(None, false), (Some("identity"), false), (Some("gzip"), true)] {
            let accepted = (ACCEPTED_ENCODINGS, "identity,deflate,gzip");
            let headers: Vec<_> = encoding.map(|encoding| (ENCODING, encoding)).into_iter().chain([accepted]).collect();
            let mut request = request("/", &headers);
            assert!(check_compression(&mut request).is_ok(), "{encoding:?}");
            assert_eq!(request.headers().contains_key(ACCEPTED_ENCODINGS), kept, "{encoding:?}");
        }
        let (code, reason, text) = why(check_compression(&mut request("/", &[(ENCODING, "deflate")])));
        assert_eq!((code, reason.as_str()), (Code::Unimplemented, reason::UNSUPPORTED));
        assert!(text.contains("deflate") && text.contains("Use gzip"), "{text}");
    }

    #[test]
    fn only_a_client_without_tls_where_there_is_tls_is_refused() {
        for (arrival, refused) in [(None, false), (Some(false), false), (Some(true), true)] {
            let mut request = request("/", &[]);
            if let Some(lacks_tls) = arrival {
                request.extensions_mut().insert(Arrival { lacks_tls, ..Arrival::default() });
            }
            assert_eq!(check_tls(&request).is_err(), refused, "{arrival:?}");
        }
    }

    #[test]
    fn a_client_that_checks_health_learns_that_it_lacks_tls() {
        let score = Method::BuildSlate.path();
        for (path, expected) in [(score, Code::FailedPrecondition), (WATCH_HEALTH, Code::Unimplemented)] {
            let mut request = request(path, &[]);
            request.extensions_mut().insert(Arrival { lacks_tls: true, ..Arrival::default() });
            let (code, reason, _) = why(check_tls(&request));
            assert_eq!((code, reason.as_str()), (expected, reason::TLS_NEEDED), "{path}");
        }
    }
}

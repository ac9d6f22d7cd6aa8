use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::*;

/// A day in 2026.
const NOW: i64 = 1_798_000_000;
const DAY: i64 = 24 * 3600;

/// Returns parameters for a CA or server certificate. `from` and `to` are days relative to `NOW`.
fn params(name: &str, from: i64, to: i64) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let day = |day: i64| time::OffsetDateTime::from_unix_timestamp(NOW + day * DAY).unwrap();
    (params.not_before, params.not_after) = (day(from), day(to));
    params
}

fn signed(params: &CertificateParams, key: &KeyPair, by: &CertificateParams, signer: &KeyPair) -> String {
    params.signed_by(key, &Issuer::new(by.clone(), signer)).unwrap().pem()
}

/// Bundles from public CAs contain expired certificates for years, and so do many manually assembled chains.
#[test]
fn expired_certificates_that_clients_do_not_need_are_ignored() {
    let [old, root, between, own] = [(); 4].map(|()| KeyPair::generate().unwrap());
    let (ended, middle) = (params("old", -900, -30), params("between", -300, 300));
    let certificate = signed(&params("localhost", -1, 90), &own, &middle, &between);
    let crossed = signed(&params("root", -400, -30), &root, &ended, &old);
    let (last, key) = (ended.self_signed(&old).unwrap().pem(), own.serialize_pem());
    let next = |from, to| signed(&params("between", from, to), &between, &params("root", -400, 400), &root);
    let (good, late, early) = (next(-300, 300), next(-300, -1), next(1, 300));
    let judged =
        |chain: &[&str]| validate_server_certificate(&chain.concat(), &key, NOW).map(|given| given.names);
    let taken = Ok(vec!["localhost".to_owned()]);
    assert_eq!(judged(&[&certificate, &good, &crossed, &last]), taken);
    assert_eq!(
        judged(&[&certificate, &late, &good]),
        taken,
        "the expired intermediate is still in the chain"
    );
    assert_eq!(judged(&[&certificate, &last]), taken, "an unrelated certificate is ignored");
    let ended_between = judged(&[&certificate, &late, &last]);
    assert!(matches!(ended_between, Err(Unusable::Ended(who, _)) if who.contains("between")));
    assert!(matches!(judged(&[&certificate, &early]), Err(Unusable::TooEarly(..))));
    // An expired self-signed root in the chain is accepted, because clients use their own copy of the root.
    let directly = signed(&params("localhost", -1, 90), &own, &ended, &old);
    assert_eq!(judged(&[&directly, &last]), taken);
    let late = signed(&params("localhost", -90, -1), &own, &middle, &between);
    assert!(matches!(judged(&[&late, &good]), Err(Unusable::Ended(who, _)) if who.contains("localhost")));
}

//! Tests of tokens and their keys.

use proptest::prelude::*;

use super::*;

const FIELDS: TokenFields = TokenFields {
    campaign: 0x0102_0304_0506_0708,
    incarnation: 0x1112_1314,
    number: 0x2122_2324,
    sequence: 0x3132_3334,
    listener: 0x4142_4344_4546_4748,
    details: TokenDetails::V1 { surface: 0x5152, expiry_ms: 0x6162_6364_6566 },
};

const ORIGIN: Origin = Origin {
    surface: 0x5152,
    market: *b"SE",
    arm: 0x8182,
    track: 0x91_9293_9495,
    issued_s: 0x6162_6364,
    hold_out: true,
    own_hold: false,
    measured: false,
    method: Method::from_bits(0),
    has_history: false,
};

const FIELDS_V2: TokenFields = TokenFields { sequence: 0x3132, details: TokenDetails::V2(ORIGIN), ..FIELDS };
const FIELDS_V3: TokenFields = TokenFields { details: TokenDetails::V3(ORIGIN), ..FIELDS_V2 };

fn keys() -> TokenKeys {
    TokenKeys::new(0x7172_7374, vec![(3, [3; 32]), (4, [4; 32])], 4).unwrap()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// The MAC was computed by another implementation of BLAKE3.
#[test]
fn the_layout_is_fixed_for_ever() {
    assert_eq!(
        hex(&keys().mint(&FIELDS)),
        concat!(
            "01",
            "04",
            "71727374",
            "0102030405060708",
            "11121314",
            "21222324",
            "31323334",
            "4142434445464748",
            "5152",
            "616263646566",
            "",
            "d491c80a32d900e9e5a29a0d590d8f72"
        )
    );
}

/// The MAC was computed by another implementation of BLAKE3.
#[test]
fn the_layout_of_version_2_is_fixed_for_ever() {
    let fields = ["02", "04", "71727374", "0102030405060708", "11121314", "21222324", "3132", "4142434445464748"];
    let details = ["5152", "5345", "8182", "9192939495", "61626364", "01", "57d4a1bc572f3d15205c45417a7115a8"];
    assert_eq!(hex(&keys().mint(&FIELDS_V2)), fields.concat() + &details.concat());
}

/// The keyed bytes were computed by another implementation of BLAKE3.
#[test]
fn the_layout_of_version_3_is_fixed_for_ever() {
    let fields = ["03", "04", "71727374", "0102030405060708", "11121314", "21222324", "3132", "6ecc6b2f9c9a1f70"];
    let details = ["5152", "5345", "8182", "9192939495", "61626364", "01", "a20e0d25fc49", "dc22c1308c1d24439cc8"];
    assert_eq!(hex(&keys().mint(&FIELDS_V3)), fields.concat() + &details.concat());
}

#[test]
fn the_tokens_of_one_listener_have_nothing_in_common_in_version_3() {
    let listener = |sequence| keys().mint(&TokenFields { sequence, ..FIELDS_V3 })[LISTENER].to_vec();
    let mut seen: std::collections::BTreeSet<_> = (0..1_000).map(listener).collect();
    seen.insert(FIELDS.listener.to_be_bytes().to_vec());
    assert_eq!(seen.len(), 1_001);
}

#[test]
fn an_id_opens_only_unchanged_and_in_its_cluster() {
    let token = keys().mint(&FIELDS_V3);
    let id = [&token[POSITION], &token[32..54], &token[1..2]].concat();
    assert_eq!(keys().open_id(&id), Ok((TokenFields { listener: 0, ..FIELDS_V3 }, seal_of(&token))));
    for bit in 0..id.len() * 8 {
        let mut flipped = id.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(keys().open_id(&flipped).is_err(), "bit {bit}");
    }
    for (incarnation, key, error) in [
        (0x7172_7375, (4, [4; 32]), IdError::Mac),
        (0x7172_7374, (4, [5; 32]), IdError::Mac),
        (0x7172_7374, (5, [4; 32]), IdError::Key),
        (0x7172_7374, (3, [4; 32]), IdError::KeyAhead),
    ] {
        assert_eq!(TokenKeys::new(incarnation, vec![key], key.0).unwrap().open_id(&id), Err(error));
    }
    assert_eq!(keys().open_id(&id[..33]), Err(IdError::Unsealed));
    assert_eq!(seal_of(&keys().mint(&FIELDS_V2)), 0);
}

proptest! {
    #[test]
    fn every_field_of_versions_2_and_3_comes_back(
        (campaign, incarnation, number, sequence, listener) in any::<(u64, u32, u32, u16, u64)>(),
        (surface, market, arm, track, issued_s, [hold_out, own_hold, measured]) in any::<(u16, [u8; 2], u16, u64, u32, [bool; 3])>(),
        method in (0..32_u64).prop_map(Method::from_bits),
    ) {
        let origin = Origin { surface, market, arm, track, issued_s, hold_out, own_hold, measured, method, has_history: false };
        for version in [TokenDetails::V2, TokenDetails::V3] {
            let details = version(origin);
            let fields = TokenFields { campaign, incarnation, number, sequence: sequence.into(), listener, details };
            let details = version(Origin { track: track & TRACK_MASK, ..origin });
            prop_assert_eq!(keys().open(&keys().mint(&fields)), Ok(TokenFields { details, ..fields }));
        }
    }
}

#[test]
fn a_token_for_a_history_keeps_its_version_and_its_placement_id_and_cannot_lose_its_mark() {
    let marked = TokenFields { details: TokenDetails::V3(Origin { has_history: true, ..ORIGIN }), ..FIELDS_V3 };
    let [mut token, plain] = [marked, FIELDS_V3].map(|fields| keys().mint(&fields));
    assert_eq!(keys().open(&token), Ok(marked));
    assert_eq!((&token[..2], &token[3..54]), (&plain[..2], &plain[3..54]));
    token[2] = plain[2];
    assert_eq!(keys().open(&token), Err(TokenError::Mac));
}

/// The values were computed by another implementation of XXH3.
#[test]
fn the_hashes_are_fixed_for_ever() {
    assert_eq!(campaign_key("summer-hit"), 0xabc6_889b_deb6_dbb6);
    assert_eq!(campaign_key(""), 0x2d06_8005_38d3_94c2);
    assert_eq!(listener_hash("listener-1"), 0xdecc_24de_bdb7_031d);
    assert_eq!(surface_hash("radio") as u16, 0xbd8e);
    assert_eq!(surface_hash("autoplay") as u16, 0xfdff);
}

#[test]
fn what_was_minted_opens() {
    assert_eq!(keys().open(&keys().mint(&FIELDS)), Ok(FIELDS));
    let until = |expiry_ms| TokenFields { details: TokenDetails::V1 { surface: 1, expiry_ms }, ..FIELDS };
    assert_eq!(keys().open(&keys().mint(&until(u64::MAX))), Ok(until(EXPIRY_MAX_MS)));
}

#[test]
fn every_single_bit_flip_is_refused() {
    for token in [FIELDS, FIELDS_V2, FIELDS_V3].map(|fields| keys().mint(&fields)) {
        for bit in 0..token.len() * 8 {
            let mut flipped = token.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(keys().open(&flipped).is_err(), "bit {bit}");
        }
    }
}

#[test]
fn an_older_key_opens_until_it_is_dropped() {
    let old = TokenKeys::new(0x7172_7374, vec![(3, [3; 32])], 3).unwrap().mint(&FIELDS);
    assert_eq!(keys().open(&old), Ok(FIELDS));
    let rotated = TokenKeys::new(0x7172_7374, vec![(4, [4; 32])], 4).unwrap();
    assert_eq!(rotated.open(&old), Err(TokenError::Key));
}

#[test]
fn each_error_names_what_is_wrong() {
    let token = keys().mint(&FIELDS);
    assert_eq!(keys().open(&[]), Err(TokenError::Length));
    assert_eq!(keys().open(&token[..57]), Err(TokenError::Length));
    assert_eq!(keys().open(&[token.as_slice(), &[0]].concat()), Err(TokenError::Length));
    let mut other = token.clone();
    for (version, error) in [(4, TokenError::Version), (2, TokenError::Length), (QUOTE_VERSION, TokenError::Quote)] {
        other[0] = version;
        assert_eq!(keys().open(&other), Err(error), "version {version}");
    }
    other[0] = 1;
    for (id, error) in [(9, TokenError::Key), (2, TokenError::Key), (5, TokenError::KeyAhead)] {
        other[1] = id;
        assert_eq!(keys().open(&other), Err(error), "key {id}");
    }
    other[1] = 3;
    assert_eq!(keys().open(&other), Err(TokenError::Mac));
    let restored = TokenKeys::new(0x7172_7375, vec![(4, [4; 32])], 4).unwrap();
    assert_eq!(restored.open(&token), Err(TokenError::ClusterIncarnation));
    let without_the_key = TokenKeys::new(0x7172_7375, vec![(3, [4; 32])], 3).unwrap();
    assert_eq!(without_the_key.open(&token), Err(TokenError::ClusterIncarnation), "no key that is yet to come");
    let behind = TokenKeys::new(0x7172_7373, vec![(4, [4; 32])], 4).unwrap();
    assert_eq!(behind.open(&token), Err(TokenError::KeyAhead), "this node has yet to hear of the restore");
}

#[test]
fn keys_must_make_sense_and_are_never_shown() {
    assert_eq!(TokenKeys::new(1, vec![], 1), Err(TokenKeysError::Count));
    assert_eq!(TokenKeys::new(1, vec![(0, [0; 32]); TOKEN_KEYS_MAX + 1], 0), Err(TokenKeysError::Count));
    assert_eq!(TokenKeys::new(1, vec![(1, [0; 32]), (1, [1; 32])], 1), Err(TokenKeysError::SameId));
    assert_eq!(TokenKeys::new(1, vec![(1, [0; 32])], 2), Err(TokenKeysError::NoCurrent));
    assert_eq!(format!("{:?}", keys()), "TokenKeys { cluster_incarnation: 1903326068, ids: [3, 4], current: 4, .. }");
}

#[test]
fn a_restored_cluster_opens_the_tokens_and_ids_of_its_former_clusters_and_no_others() {
    let token = keys().mint(&FIELDS_V3);
    let id = [&token[POSITION], &token[32..54], &token[1..2]].concat();
    // The restored cluster's own key has the same id.
    let restored = |incarnation, key| {
        let former = FormerKeys { cluster_id: [1; 16], incarnation, keys: vec![(4, key)] };
        TokenKeys::new(0x7172_7375, vec![(4, [9; 32])], 4).unwrap().with_former(vec![former])
    };
    let heir = restored(0x7172_7374, [4; 32]);
    assert_eq!(heir.open(&token), Ok(FIELDS_V3));
    assert_eq!(heir.open_id(&id), keys().open_id(&id));
    assert!(keys().open(&heir.mint(&FIELDS_V3)).is_err(), "a former key never mints");
    for stranger in [restored(0x7172_7373, [4; 32]), restored(0x7172_7374, [5; 32])] {
        assert_eq!((stranger.open(&token), stranger.open_id(&id)), (Err(TokenError::Mac), Err(IdError::Mac)));
    }
}

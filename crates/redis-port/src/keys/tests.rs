use super::*;

#[test]
fn names_of_keys_never_change() {
    let cases: [(u8, &[u8], &str); 7] = [
        (0, "größe 5%".as_bytes(), "größe 5%"),
        (0, b"a~escaped", "a~escaped"),
        (0, b"", "~escaped"),
        (0, b"..", "..~escaped"),
        (0, b"ci/\xac\n%", "ci/%AC%0A%25~escaped"),
        (3, b"", "db3/"),
        (15, b"\0", "db15/%00~escaped"),
    ];
    for (number, key, expected) in cases {
        let name = Database(number).lock_name(key);
        assert_eq!(name.as_str(), expected);
        assert_eq!(Database(number).key(&name).unwrap(), key);
        assert_eq!(Database(1).key(&name), None);
    }
    let hash = "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0";
    let name = Database(2).lock_name(&vec![b'a'; 1_000_000]);
    assert_eq!(name.as_str(), format!("db2/{}~sha256:{hash}", "a".repeat(400)));
}

#[test]
fn key_of_any_length_is_found_by_its_prefix_and_its_name() {
    for (database, byte) in [(Database(0), b'k'), (Database(15), b'k'), (Database(15), 0xff)] {
        for length in 0..600 {
            let key = vec![byte; length];
            let name = database.lock_name(&key);
            assert!(name.as_str().starts_with(&database.name_prefix(&key)));
            assert_eq!(database.lock_name(&database.key(&name).unwrap()), name);
        }
    }
}

#[test]
fn stored_details_keep_their_meaning() {
    let bytes = |text: &str| checked(text.as_bytes()).unwrap();
    let hash =
        |latch| Value::Hash(Box::new(Field { name: bytes("ann"), content: bytes("12"), latch }));
    let members = ["__write__", "ann"].map(|name| Member { score: 258, name: bytes(name) });
    let cases = [
        (hash(None), b"\x01\0\x0212".to_vec()),
        (
            hash(Latch::new(b"k", b"0").ok()),
            [&b"\x01\0\x0212"[..], &Sha256::digest(b"k"), b"0"].concat(),
        ),
        (Value::SortedSet(members.into()), b"\x02\0\0\0\0\0\0\x01\x02".to_vec()),
    ];
    for (value, details) in cases {
        let stored = value.encode().unwrap();
        assert_eq!((&*stored.value, stored.details.as_deref()), (&b"ann"[..], Some(&*details)));
        assert_eq!(Value::decode(stored.value, Some(&details)), Some(value));
    }
    assert_eq!(Value::decode(bytes("ann"), Some(&[3])), None);
}

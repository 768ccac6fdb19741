use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use proptest::prelude::*;

fn copied(mask: &Mask, mut file: impl Read) -> Vec<u8> {
    let mut masked = Vec::new();
    mask.copy(&mut file, &mut masked).unwrap();
    masked
}

/// Escapes a text as Python's `quote` does, which leaves the characters of `safe` alone.
fn quoted(text: &str, safe: &str) -> String {
    let keeps = |byte: u8| byte.is_ascii_alphanumeric() || safe.as_bytes().contains(&byte);
    text.bytes()
        .map(|byte| if keeps(byte) { char::from(byte).to_string() } else { format!("%{byte:02x}") })
        .collect()
}

#[test]
fn a_value_is_hidden_however_it_is_printed() {
    let mask = Mask::new(["pä\"ss\\w'd\n<1", "Jm4x/Q7pL+a2Vd9/kT3s+Wy8/Zb6", "1234567"]);

    for (printed, expected) in [
        (r#"'pä"ss\\w\'d\n<1'"#, "'***'"),
        (r#"b'p\xc3\xa4"ss\\w\'d\n<1'"#, "b'***'"),
        (r#""p\u00e4\"ss\\w'd\n<1""#, "\"***\""),
        ("p%C3%A4%22ss%5Cw%27d%0A%3C1", "***"),
        ("/keys/Jm4x/Q7pL%2Ba2Vd9/kT3s%2BWy8/Zb6", "/keys/***"),
        (r#""Jm4x\/Q7pL+a2Vd9\/kT3s+Wy8\/Zb6""#, "\"***\""),
        ("'Jm4x/Q7pL+a2...kT3s+Wy8/Zb6' == ''", "'***...***' == ''"),
        ("1234567", "1234567"),
    ] {
        assert_eq!(mask.text(printed), expected);
    }
}

#[test]
fn a_url_loses_its_secrets_and_keeps_the_rest() {
    for (url, expected) in [
        ("postgres://ann:hunter22@localhost:5432/shop", "postgres://ann:***@localhost:5432/shop"),
        ("postgres://postgres:postgres@db/postgres", "postgres://postgres:***@db/postgres"),
        ("redis://:pw@cache-1,[::1]:6379/0", "redis://:***@cache-1,[::1]:6379/0"),
        ("postgres://ann@localhost/shop", "postgres://ann@localhost/shop"),
        ("mysql://db/shop?password=abc", "mysql://db/shop***"),
        ("https://0123abcd@errors.test/", "https://***@errors.test/"),
        ("https://chat.test/hooks/T1/B2", "https://chat.test/***"),
        ("postgres://ann:pass/word@db/shop", "***"),
        ("jdbc:sqlserver://db;password=abc", "***"),
        ("bot://123456/AAbbCC", "***"),
        ("https://eo1x9k2m4p7qz8w.hooks.test", "***"),
    ] {
        assert_eq!(Mask::new([url]).text(&format!("at {url}.")), format!("at {expected}."));
    }
}

#[test]
fn a_secret_within_a_value_is_hidden_where_it_stands_alone() {
    for value in [
        "postgres://ann:Gr8%40ss%21Hop9@db/shop",
        "postgres://ann:Gr8@ss!Hop9@db/shop",
        "postgres://db/shop?sslmode=require&password=Gr8%40ss!Hop9",
        "host=db user=ann password='Gr8@ss!Hop9'",
        "Server=db;Pwd=Gr8@ss!Hop9;",
        "redis://:other@a,redis://:Gr8%40ss%21Hop9@b",
    ] {
        assert_eq!(Mask::new([value]).text("login Gr8@ss!Hop9 at db"), "login *** at db", "{value}");
    }
}

#[test]
fn a_password_is_hidden_although_a_public_word_contains_it() {
    assert_eq!(Mask::new(["postgres://ann:warehouse@db/warehouse_test"]).text("pw=warehouse"), "pw=***");
}

#[test]
fn a_file_that_is_not_text_keeps_its_length() {
    let mask = Mask::new(["hunter22"]);

    assert_eq!(copied(&mask, &b"format 3\0 hunter22 end"[..]), b"format 3\0 ******** end");
    assert_eq!(copied(&mask, &b"text hunter22 end"[..]), b"text *** end");
}

#[test]
fn an_extended_mask_hides_the_values_of_both() {
    let mut mask = Mask::default();
    mask.extend(&Mask::new(["hunter22"]));
    mask.extend(&Mask::new(["correct horse battery"]));

    assert_eq!(mask.text("hunter22, correct horse"), "***, ***");
}

proptest! {
    #![proptest_config(crate::seeded(64))]

    #[test]
    fn any_long_part_of_a_value_is_hidden_and_nothing_else(
        value in "[a-cé\"\\\\]{24,40}",
        cut in 0..12_usize,
        around in "[G-Z ]{0,20}",
    ) {
        let part: String = value.chars().skip(cut).collect();

        let masked = Mask::new([value.as_str()]).text(&format!("{around}{part}{around}"));

        prop_assert_eq!(masked, format!("{around}***{around}"));
    }

    #[test]
    fn a_password_is_hidden_in_every_encoding_wherever_the_writes_split_it(
        password in "[a-f0-9][a-f0-9@!/+:&<'\" é#?]{6,30}[a-f0-9]",
        is_in_url: bool,
        safe in "[/@:+!]{0,3}",
        before_block_ends in 0..40_usize,
        write_bytes in 1..70_000_usize,
    ) {
        let url = format!("postgres://ann:{}@db/shop", quoted(&password, ""));
        let mask = Mask::new([if is_in_url { url.as_str() } else { password.as_str() }]);
        let unquoted = |text: String| text[1..text.len() - 1].to_owned();
        let printed = [
            password.clone(),
            quoted(&password, &safe),
            quoted(&password, " ").replace(' ', "+"),
            unquoted(serde_json::json!(password).to_string()).replace('/', "\\/"),
            quick_xml::escape::escape(&password).into_owned(),
        ];

        let filler = "Z".repeat(BLOCK_BYTES - before_block_ends);
        let file = format!("{filler}{}Z", printed.join("Z"));
        let (first_write, second_write) = file.as_bytes().split_at(write_bytes.min(file.len()));
        let masked = copied(&mask, first_write.chain(second_write));

        prop_assert_eq!(String::from_utf8_lossy(&masked[filler.len()..]), "***Z".repeat(printed.len()));
    }

    #[test]
    fn a_password_is_hidden_in_a_header_for_basic_authentication(user in "[a-z]{1,6}", password in "[!-~]{8,30}") {
        let header = BASE64_STANDARD.encode(format!("{user}:{password}"));

        let masked = Mask::new([password.as_str()]).text(&header);

        let (before, after) = masked.split_once("***").unwrap();
        prop_assert!(before.len() <= ((user.len() + 1) * 8).div_ceil(6) && after.trim_end_matches('=').len() <= 1);
    }

    #[test]
    fn the_parts_of_any_value_make_up_the_value(value in "((redis|http|x)://)?[a-cé1:@/?#%,\\[]{0,20}") {
        prop_assert_eq!(String::from_iter(parts::of(&value).iter().map(|part| part.text)), value.as_str());
        prop_assert_eq!(Mask::new([value.as_str()]).text("ZZZ"), "ZZZ");
    }
}

//! Texts as people type them and as programs save them.

/// Pieces of the values that cells and inputs hold.
pub const VALUE: &str = "([0-9]{1,4}|[0-9]{18,21}|[-+.,:;/ 'eETZ=|€é\u{2212}\u{a0}\\[\\]{}]|2027-03-28|31/12/9999|02:30|\
                                    pm| UTC|Jan|d|h|kr|none|all|v1@){0,6}";

/// One member per line.
pub fn pretty(text: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(text).expect("is JSON");
    serde_json::to_string_pretty(&value).expect("writes")
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// A JSON object in the layouts and encodings in which programs save it.
pub fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let pretty = pretty(text);
    let windows = pretty.replace('\n', "\r\n");
    vec![
        ("as it is", text.into()),
        ("pretty", pretty.clone().into()),
        ("array", format!("[{text}]").into()),
        ("pretty array", format!("[\n{pretty}\n]\n").into()),
        ("empty lines", format!("\n\n{text}\n\n").into()),
        ("byte-order mark", format!("\u{feff}{text}").into()),
        ("Windows", format!("\u{feff}{windows}").into()),
        ("old Mac", pretty.replace('\n', "\r").into()),
        ("UTF-16, Excel and Notepad", utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes)),
        ("UTF-16, big end first", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        ("UTF-16 of iconv", utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)),
    ]
}

//! Tests of the dashboard's text sanitizing, number formatting and URLs.

use crate::PageRoute;
use crate::text::*;

/// All concatenations of at most `length` of these fragments.
fn all_texts(fragments: &[&str], length: usize) -> Vec<String> {
    let shorter = if length == 0 { Vec::new() } else { all_texts(fragments, length - 1) };
    let longer = shorter.iter().flat_map(|text| fragments.iter().map(move |fragment| format!("{text}{fragment}")));
    longer.chain([String::new()]).collect()
}

#[test]
fn only_a_simple_web_url_becomes_a_link() {
    for url in ["https://a.example/b?c=d@e", "http://192.0.2.1:8080/", "http://[2001:db8::1]"] {
        assert!(is_web_url(url), "{url}");
    }
    let other_schemes = ["javascript:alert(1)//https://", "data:text/html,a", "//a.example", " https://a.example"];
    let wrong_hosts = ["https://", "https:///a", "https://a.example@b.example", "https://a\\b", "https://*.example"];
    for url in other_schemes.into_iter().chain(wrong_hosts).chain(["https://a.example/\u{202e}", "http://a/ b"]) {
        assert!(!is_web_url(url), "{url}");
    }
}

#[test]
fn only_a_valid_name_gets_into_a_command() {
    assert_eq!(shell_safe_name("web-1.a_b"), "web-1.a_b");
    assert_eq!(["", "--all", "a b", "a;b", "*", "~"].map(shell_safe_name), ["NAME"; 6]);
}

#[test]
fn a_log_loses_its_colours_and_nothing_else() {
    for text in all_texts(&["\x1b", "[", "1;", "J", "ü"], 4) {
        assert_eq!(without_colours(&text), text);
        assert_eq!(without_colours(&format!("\x1b[1;38:5:1m{text}\x1b[m")), text);
    }
}

#[test]
fn a_name_is_escaped_as_one_url_value() {
    let route = PageRoute::deleted_pod("a&name=b", "%41+#?/ü", "5b1f-0.a");
    assert_eq!(route.href(), "/pod?namespace=a%26name%3Db&name=%2541%2B%23%3F%2F%C3%BC&gone=5b1f-0.a");
    assert_eq!(PageRoute::pod("a", "b").href(), "/pod?namespace=a&name=b");
}

#[test]
fn numbers_are_formatted_compactly() {
    assert_eq!([0, 999, 1_005, 1_234_567].map(number), ["0", "999", "1,005", "1,234,567"]);
    assert_eq!([0, 1_536, 100 << 20, 2 << 30].map(memory), ["0 B", "1.5 KiB", "100 MiB", "2 GiB"]);
    assert_eq!([0, 1, 10, 1_200].map(|part| format_percentage(part, 1_000)), ["0%", "<1%", "1%", "120%"]);
    assert_eq!([0, 999, 1_000, 1_500, 16_000].map(cpu), ["0m", "999m", "1 core", "1.5 cores", "16 cores"]);
    assert_eq!([-1.0, 0.44, 2_140.0, 840_000.0, 3e10].map(duration), ["0 ms", "0.4 ms", "2.1 s", "14 min", "347 d"]);
}

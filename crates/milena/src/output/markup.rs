//! Converts the HTML of Kafka's config documentation to plain text.

/// Inline elements, whose tags are removed and whose content is kept.
const INLINE_TAGS: &[&str] = &["a", "b", "code", "em", "i", "pre", "strong"];

/// Returns `html` as plain text. Unknown tags, such as in `<host>:<port>`, are kept.
pub(crate) fn text(html: &str) -> String {
    let mut text = String::with_capacity(html.len());
    let mut rest = html;
    while let Some((before, after)) = rest.split_once('<') {
        text.push_str(before);
        let element = after.split_once('>').and_then(|(tag, after)| {
            let name = tag.trim_matches('/').split(' ').next().unwrap_or_default();
            let instead = match name {
                "li" if !tag.starts_with('/') => "\n- ",
                "br" | "li" | "ol" | "p" | "ul" => "\n",
                name if INLINE_TAGS.contains(&name) => "",
                _ => return None,
            };
            Some((instead, after))
        });
        let (instead, after) = element.unwrap_or(("<", after));
        text.push_str(instead);
        rest = after;
    }
    text.push_str(rest);
    let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn markup_is_stripped() {
        for (html, expected) in [
            ("The log.", "The log."),
            (
                "Paths:<ul>  <li>1. <code>Admin#create</code></li>  <li>2. others</li></ul><p>For (1).<br/>Else &lt;no&gt;.</p>",
                "Paths:\n- 1. Admin#create\n- 2. others\nFor (1).\nElse <no>.",
            ),
            ("<a href=\"#x\">here</a>: <host>:<port>, a < b", "here: <host>:<port>, a < b"),
        ] {
            assert_eq!(text(html), expected);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(html in "[a-z<>/& \n]*") {
            let _ = text(&html);
        }
    }
}

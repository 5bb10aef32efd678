//! Slugs and e-mail addresses.

use idb::{Result, Value};

idb::plugin! {
    function "slug" => |args| Ok(args.at(0).as_str().map(slug).into()),
    function "email" => |args| Ok(args.at(0).as_str().and_then(email).into()),
    hook "normalize" => normalize,
}

fn normalize(write: Value) -> Result {
    let (mut document, settings) = (write.get("new"), idb::settings());
    let mut result = Value::default();
    // An existing slug stays, because links have it.
    if let (Some(source), Some(field)) = (settings.get("title").as_str(), settings.get("slug").as_str())
        && let Some(title) = document.get(source).as_str()
        && document.get(field).is_null()
    {
        let kept = write.get("old").get(field);
        document = document.with(field, if kept.is_null() { slug(title).into() } else { kept });
        result = document.clone();
    }
    if let Some(field) = settings.get("email").as_str()
        && let given = document.get(field)
        && !given.is_null()
    {
        let address = given.as_str().and_then(email).ok_or_else(|| format!("{field} is not an e-mail address"))?;
        if given.as_str() != Some(&address) {
            result = document.with(field, address);
        }
    }
    Ok(result)
}

/// Joins the lowercase words of a text with hyphens. Latin letters lose their accents, and other scripts stay.
fn slug(text: &str) -> String {
    let mut slug = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_ascii_alphanumeric() {
            slug.push(c.to_ascii_lowercase());
        } else if !c.is_ascii() && c.is_alphanumeric() {
            for lower in c.to_lowercase().filter(|c| c.is_alphanumeric()) {
                slug.push_str(unaccented(lower).unwrap_or(lower.encode_utf8(&mut [0; 4])));
            }
        } else if !matches!(c, '\'' | '’' | '\u{300}'..='\u{36f}') && !slug.is_empty() && !slug.ends_with('-') {
            slug.push('-');
        }
    }
    slug.truncate(slug.trim_end_matches('-').len());
    slug
}

fn unaccented(letter: char) -> Option<&'static str> {
    Some(match letter {
        'à'..='å' | 'ā'..='ą' => "a",
        'æ' => "ae",
        'ç' | 'ć'..='č' => "c",
        'ð' | 'ď'..='đ' => "d",
        'è'..='ë' | 'ē'..='ě' => "e",
        'ĝ'..='ģ' => "g",
        'ì'..='ï' | 'ĩ'..='ı' => "i",
        'ĺ'..='ł' => "l",
        'ñ' | 'ń'..='ň' => "n",
        'ò'..='ö' | 'ø' | 'ō'..='ő' => "o",
        'œ' => "oe",
        'ŕ'..='ř' => "r",
        'ś'..='š' | 'ș' => "s",
        'ß' => "ss",
        'ţ'..='ŧ' | 'ț' => "t",
        'þ' => "th",
        'ù'..='ü' | 'ũ'..='ų' => "u",
        'ý' | 'ÿ' => "y",
        'ź'..='ž' => "z",
        _ => return None,
    })
}

/// Trims an address and makes it lowercase. It checks only the shape `local@domain.tld`.
fn email(text: &str) -> Option<String> {
    let text = text.trim();
    let address = if text.is_ascii() { text.to_ascii_lowercase() } else { text.to_lowercase() };
    let (local, domain) = address.split_once('@')?;
    let label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_alphanumeric() || c == '-');
    let plain = !local.is_empty() && !local.contains(|c: char| c.is_whitespace() || c.is_control());
    (plain && domain.contains('.') && domain.split('.').all(label)).then_some(address)
}

package sensitive

import (
	"encoding/base64"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"
)

// Kind is a class of sensitive values.
type Kind struct {
	Name   string // in the plural: "IBANs"
	Secret bool   // a credential rather than personal data
}

var (
	cards       = Kind{Name: "payment card numbers"}
	ibans       = Kind{Name: "IBANs"}
	emails      = Kind{Name: "e-mail addresses"}
	phones      = Kind{Name: "phone numbers"}
	ssns        = Kind{Name: "US Social Security numbers"}
	privateKeys = Kind{Name: "private keys", Secret: true}
	tokens      = Kind{Name: "API keys or tokens", Secret: true}
	jwts        = Kind{Name: "JSON Web Tokens", Secret: true}
	passwords   = Kind{Name: "passwords", Secret: true}
)

// A detector finds candidates by their shape, and then validates them.
type detector struct {
	kind    Kind
	field   *regexp.Regexp // if not nil, the field's name must match; see plainName
	pattern *regexp.Regexp
	valid   func(match string) bool // nil: every match is valid
	// weak: random numbers pass the validation too often for a single value to count.
	weak bool
}

var re = regexp.MustCompile

var detectors = []detector{
	{kind: cards, pattern: re(`\d{4}[ -]\d{4,6}[ -]\d{4,5}(?:[ -]\d{4})?`), valid: isCard},
	{kind: cards, pattern: re(`\d{13,19}`), valid: isCard, weak: true},
	{kind: cards, field: re(`card|^(cc|pan)(num(ber)?)?$`), pattern: re(`^\d{13,19}$`), valid: isCard},
	{kind: ibans, pattern: re(`[A-Z]{2}\d{2}(?: ?[A-Z\d]){11,30}`), valid: isIBAN},
	{kind: emails, pattern: re(`[\pL\d][\pL\d._%+'-]*@[A-Za-z\d-]+(?:\.[A-Za-z\d-]+)+`), valid: isEmail},
	{kind: phones, pattern: re(`\+[1-9](?:[ ()-]{0,2}\d){8,14}|(?:\([2-9]\d\d\) ?|[2-9]\d\d-)[2-9]\d\d-\d{4}`)},
	{kind: phones, field: re(`(phone|mobile|^tel|^fax)s?(number|no)?$`), pattern: re(`^\+?(?:[ ()./-]{0,3}\d){7,15}$`)},
	{kind: ssns, pattern: re(`\d{3}-\d{2}-\d{4}`), valid: isSSN},
	{kind: ssns, field: re(`ssn$|socialsecurity`), pattern: re(`^\d{9}$`), valid: isSSN},
	{kind: privateKeys, pattern: re(`-----BEGIN (?:(?:RSA|DSA|EC|OPENSSH|PGP) )?PRIVATE KEY|AGE-SECRET-KEY-1[A-Z\d]{58}`)},
	{kind: tokens, pattern: re(strings.Join([]string{
		`A[KS]IA[A-Z2-7]{16}`,                        // AWS
		`AIza[\w-]{35}`,                              // Google
		`AccountKey=[A-Za-z\d+/]{86}==`,              // Azure Storage
		`gh[pousr]_[A-Za-z\d]{36}|github_pat_\w{82}`, // GitHub
		`glpat-[\w-]{20,}`,                           // GitLab
		`npm_[A-Za-z\d]{36}`,
		`xox[abprs]-\d+-[A-Za-z\d-]{20,}`, // Slack
		`[sr]k_live_[A-Za-z\d]{24,}`,      // Stripe
		`sk-(?:proj|ant)-[\w-]{40,}`,      // OpenAI, Anthropic
		`idb_\S+_[A-Z2-7]{26}`,
	}, "|"))},
	{kind: tokens, field: re(`(apikey|secret(access)?key|clientsecret|(access|refresh)token)$`), pattern: re(`^\S{16,}$`), valid: isPlain},
	{kind: jwts, pattern: re(`eyJ[\w-]+\.eyJ[\w-]+\.[\w-]+`), valid: isJWT},
	{kind: passwords, field: re(`(password|passwd|passphrase)$`), pattern: re(`^.{4,}$`), valid: isPlain},
	{kind: passwords, pattern: re(`[a-z][a-z\d+]*://[^\s:/@]*:[^\s/@*${<]+@[\w.-]+`)},
}

// plainName is a field's name in lower case, without separators.
func plainName(field string) string {
	return strings.ToLower(nameSeparators.Replace(field))
}

var nameSeparators = strings.NewReplacer("_", "", "-", "", " ", "")

// standsAlone reports whether text[from:to] is not part of a longer word, number or identifier.
func standsAlone(text string, from, to int) bool {
	alphanumeric := func(i int) bool {
		return i >= 0 && i < len(text) && (isDigit(text[i]) || text[i]|0x20 >= 'a' && text[i]|0x20 <= 'z')
	}
	continues := func(i, step int) bool {
		return alphanumeric(i) || alphanumeric(i+step) && strings.IndexByte(".-_", text[i]) >= 0
	}
	return !continues(from-1, -1) && !continues(to, 1)
}

func isDigit(b byte) bool { return b >= '0' && b <= '9' }

var numberSeparators = strings.NewReplacer(" ", "", "-", "")

// issuers are the ranges of the card networks, with the lengths that they issue.
var issuers = []struct {
	from, to string
	lengths  []int
}{
	{"4", "4", []int{16}},                                // Visa
	{"51", "55", []int{16}}, {"2221", "2720", []int{16}}, // Mastercard
	{"34", "34", []int{15}}, {"37", "37", []int{15}}, // American Express
	{"6011", "6011", []int{16}}, {"644", "659", []int{16}}, // Discover
	{"3528", "3589", []int{16}},                                                 // JCB
	{"300", "305", []int{14}}, {"36", "36", []int{14}}, {"38", "39", []int{14}}, // Diners Club
	{"62", "62", []int{16, 19}}, // UnionPay
}

func isCard(match string) bool {
	number := numberSeparators.Replace(match)
	for _, r := range issuers {
		if prefix := number[:len(r.from)]; prefix >= r.from && prefix <= r.to && slices.Contains(r.lengths, len(number)) {
			return luhn(number)
		}
	}
	return false
}

func luhn(number string) bool {
	sum := 0
	for i := range len(number) {
		digit := int(number[len(number)-1-i] - '0')
		if i%2 == 1 {
			digit = digit*2%10 + digit/5
		}
		sum += digit
	}
	return sum%10 == 0
}

// ibanCountries lists the countries of the IBAN registry by the length of their IBANs.
var ibanCountries = map[int]string{
	15: "NO", 16: "BE", 18: "DK FI FK FO GL NL SD", 19: "MK SI", 20: "AT BA EE KZ LT LU MN XK", 21: "CH HR LI LV",
	22: "BG BH CR DE GB GE IE ME RS VA", 23: "AE GI IL IQ OM SO TL", 24: "AD CZ ES MD PK RO SA SE SK TN VG", 25: "LY PT ST",
	26: "IS TR", 27: "BI DJ FR GR IT MC MR SM", 28: "AL AZ BY CY DO GT HN HU LB NI PL SV", 29: "BR EG PS QA UA",
	30: "JO KW MU YE", 31: "MT SC", 32: "LC", 33: "RU",
}

// isIBAN accepts words after the IBAN, such as a currency.
func isIBAN(match string) bool {
	iban := ""
	for group := range strings.FieldsSeq(match) {
		iban += group
		if strings.Contains(ibanCountries[len(iban)], match[:2]) {
			return mod97(iban[4:]+iban[:4]) == 1
		}
	}
	return false
}

// mod97 is the checksum of ISO 7064, in which A to Z stand for 10 to 35.
func mod97(text string) (rest int) {
	for _, c := range []byte(text) {
		if isDigit(c) {
			rest = (rest*10 + int(c-'0')) % 97
		} else {
			rest = (rest*100 + int(c-'A') + 10) % 97
		}
	}
	return rest
}

// isEmail requires an existing top-level domain, which excludes names such as logo@2x.png.
func isEmail(match string) bool {
	_, exists := publicsuffix.PublicSuffix("x." + strings.ToLower(match[strings.LastIndexByte(match, '.')+1:]))
	return exists
}

// isSSN excludes the numbers that are never assigned.
func isSSN(match string) bool {
	n := numberSeparators.Replace(match)
	return n[:3] != "000" && n[:3] != "666" && n[0] != '9' && n[3:5] != "00" && n[5:] != "0000"
}

func isJWT(match string) bool {
	encoded, _, _ := strings.Cut(match, ".")
	text, err := base64.RawURLEncoding.DecodeString(encoded)
	var header struct{ Alg string }
	return err == nil && json.Unmarshal(text, &header) == nil && header.Alg != ""
}

// hashed matches password hashes in the crypt, Django and LDAP formats, digests, and masked values.
var hashed = re(`^(?:\$[\w-]+\$.+|[\w:-]+\$.*\$.+|\{[\w-]+\}.+|[\da-fA-F:]{32,}|[A-Za-z\d+/]{42,}=*|[A-Za-z\d+/]{27}=|[*•xX]+)$`)

func isPlain(value string) bool { return !hashed.MatchString(value) }

package query

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// checkFormat rejects an unknown specifier after a %.
func checkFormat(x *expr, format, known string) error {
	for i := 0; i < len(format); i++ {
		if format[i] != '%' {
			continue
		}
		if i++; i == len(format) {
			return x.at.failed(18535, "the format ends with a %%")
		}
		if strings.IndexByte(known, format[i]) < 0 {
			return x.at.failed(18536, "%%%c means nothing in a format", format[i])
		}
	}
	return nil
}

// dateNumbers are the parts of a date that a format has as numbers, by their letters.
var dateNumbers = [...]struct {
	of    func(time.Time) int
	width int
}{
	'm': {dateParts["$month"], 2}, 'd': {time.Time.Day, 2}, 'j': {time.Time.YearDay, 3},
	'H': {time.Time.Hour, 2}, 'M': {time.Time.Minute, 2}, 'S': {time.Time.Second, 2},
	'L': {dateParts["$millisecond"], 3},
	'w': {dateParts["$dayOfWeek"], 1}, 'u': {isoWeekday, 1}, 'U': {weekOfYear, 2}, 'V': {dateParts["$isoWeek"], 2},
}

func formatDate(x *expr, t time.Time, format string) (string, error) {
	out := make([]byte, 0, len(format)+16)
	pad := func(n, width int) {
		text := strconv.Itoa(n)
		for i := len(text); i < width; i++ {
			out = append(out, '0')
		}
		out = append(out, text...)
	}
	_, offset := t.Zone()
	for i := 0; i < len(format); i++ {
		if format[i] != '%' {
			out = append(out, format[i])
			continue
		}
		i++
		switch format[i] {
		case 'Y', 'G':
			year := t.Year()
			if format[i] == 'G' {
				year, _ = t.ISOWeek()
			}
			if year < 0 || year > 9999 {
				return "", x.at.failed(18537, "the year %d has no text: it must be from 0 to 9999", year)
			}
			pad(year, 4)
		case 'm', 'd', 'H', 'M', 'S', 'L', 'j', 'w', 'u', 'U', 'V':
			number := dateNumbers[format[i]]
			pad(number.of(t), number.width)
		case 'b':
			out = append(out, t.Month().String()[:3]...)
		case 'B':
			out = append(out, t.Month().String()...)
		case 'z', 'Z':
			minutes := offset / 60
			sign := byte('+')
			if minutes < 0 {
				sign, minutes = '-', -minutes
			}
			if format[i] == 'Z' {
				if sign == '-' {
					out = append(out, sign)
				}
				pad(minutes, 1)
				continue
			}
			out = append(out, sign)
			pad(minutes/60, 2)
			pad(minutes%60, 2)
		default:
			out = append(out, '%')
		}
	}
	return string(out), nil
}

// errDate is the reason why a text is not a date.
type errDate string

func (e errDate) Error() string { return string(e) }

var dateLayouts = []string{
	"2006-1-2", "20060102", "2006/1/2", "1/2/2006", "1/2/06", "2006-Jan-2", "2-Jan-2006", "2.1.2006", "2-1-2006", "Jan 2 2006", "Jan 2, 2006", "January 2 2006", "January 2, 2006", "2 Jan 2006", "2 January 2006", "2006-002", "2006002",
	"Mon, 2 Jan 2006", "Mon Jan 2 2006", "2006-1", "Jan 2006", "January 2006",
}

// ordinal is a day such as 4th.
var ordinal = regexp.MustCompile(`(\d)(?:st|nd|rd|th)\b`)

// weekDate is an ISO 8601 week date such as 2020-W53-4.
var weekDate = regexp.MustCompile(`^(\d{4})-?W(0[1-9]|[1-4]\d|5[0-3])(?:-?([0-7]))?$`)

var clockLayouts = []string{"", "15:04:05", "15:04", "150405", "1504", "3:04pm", "3:04 pm", "3:04:05pm", "3:04:05 pm", "3pm", "3 pm"}

// readDate parses a date, an optional time after it, and a time zone.
func readDate(text string, loc *time.Location) (t time.Time, hasZone bool, err error) {
	rest := strings.Trim(text, " \t\n\x00\u00a0")
	rest = strings.Join(strings.FieldsFunc(rest, func(r rune) bool { return r == ' ' || r == '\t' }), " ")
	if t, err := time.Parse("Mon Jan 2 15:04:05 -07:00 2006", rest); err == nil {
		return t, true, nil
	}
	date, clock := rest, ""
	// The time begins at a T between digits, or at the last blank before a colon.
	if i := strings.IndexAny(rest, "Tt"); i > 0 && i+1 < len(rest) && isDigit(rest[i-1]) && isDigit(rest[i+1]) {
		date, clock = rest[:i], rest[i+1:]
	} else if colon := strings.IndexByte(rest, ':'); colon > 0 {
		if i := strings.LastIndexByte(rest[:colon], ' '); i > 0 {
			date, clock = rest[:i], strings.TrimLeft(rest[i:], " ")
		}
	}
	if clock != "" {
		end := len(clock)
		for i := range len(clock) {
			if c := clock[i]; !isDigit(c) && c != ':' && c != '.' && c != ',' {
				end = i
				break
			}
		}
		if name := strings.TrimSpace(clock[end:]); name != "" && !strings.EqualFold(name, "am") && !strings.EqualFold(name, "pm") {
			if strings.EqualFold(name, "z") {
				name = "UTC"
			}
			if loc = cmp.Or(parseZone(name), parseZone(strings.TrimPrefix(name, "GMT"))); loc == nil { // GMT+0200
				return t, false, errDate("its time zone is unknown")
			}
			hasZone, clock = true, clock[:end]
		}
	} else if last := len(date) - 1; last > 0 && (date[last] == 'Z' || date[last] == 'z') {
		date, hasZone, loc = date[:last], true, time.UTC
	}
	date, clock = ordinal.ReplaceAllString(date, "$1"), strings.ToLower(clock)
	if m := weekDate.FindStringSubmatch(date); m != nil {
		day, _, _ := scanDate(m[1]+m[2]+cmp.Or(m[3], "1"), "%G%V%u", time.UTC)
		date = day.Format(time.DateOnly)
	}
	for _, layout := range dateLayouts {
		if _, err := time.Parse(layout, date); err != nil {
			continue
		}
		for _, hours := range clockLayouts {
			if (hours == "") != (clock == "") {
				continue
			}
			if t, err := time.ParseInLocation(layout+" "+hours, date+" "+clock, loc); err == nil {
				return t, hasZone, nil
			}
		}
	}
	return t, false, errDate("expected one such as 2026-01-02T03:04:05.678Z")
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// scanDate reads a date by a format.
func scanDate(text, format string, loc *time.Location) (t time.Time, hasZone bool, err error) {
	year, month, day, hour, minute, second, ms := 1970, 1, 1, 0, 0, 0, 0
	isoYear, isoWeek, isoDay, yearDay := -1, 1, 1, 0
	at := 0
	number := func(least, most int) (n int) {
		start := at
		for at < len(text) && at-start < most && isDigit(text[at]) {
			n = n*10 + int(text[at]-'0')
			at++
		}
		if at-start < least {
			err = errDate("it does not fit the format")
		}
		return n
	}
	for i := 0; i < len(format) && err == nil; i++ {
		if format[i] != '%' {
			if at == len(text) || text[at] != format[i] {
				return t, false, errDate("it does not fit the format")
			}
			at++
			continue
		}
		i++
		switch format[i] {
		case 'Y':
			year = number(4, 4)
		case 'm':
			month = number(1, 2)
		case 'd':
			day = number(1, 2)
		case 'H':
			hour = number(1, 2)
		case 'M':
			minute = number(1, 2)
		case 'S':
			second = number(1, 2)
		case 'L':
			start := at
			ms = number(1, 3)
			for n := at - start; n < 3; n++ {
				ms *= 10
			}
		case 'j':
			yearDay = number(1, 3)
		case 'G':
			isoYear = number(4, 4)
		case 'V':
			isoWeek = number(1, 2)
		case 'u':
			isoDay = number(1, 1)
		case 'b', 'B':
			found := false
			for m := time.January; m <= time.December && !found; m++ {
				for _, name := range []string{m.String(), m.String()[:3]} {
					if len(text)-at >= len(name) && strings.EqualFold(text[at:at+len(name)], name) {
						month, found = int(m), true
						at += len(name)
						break
					}
				}
			}
			if !found {
				err = errDate("it has no month where the format wants one")
			}
		case 'z':
			end := at
			for end < len(text) && text[end] != ' ' {
				end++
			}
			name := text[at:end]
			if strings.EqualFold(name, "z") {
				name = "UTC"
			}
			if loc = parseZone(name); loc == nil {
				return t, false, errDate("its time zone is unknown")
			}
			at, hasZone = end, true
		case 'Z':
			sign := 1
			if at < len(text) && (text[at] == '+' || text[at] == '-') {
				if text[at] == '-' {
					sign = -1
				}
				at++
			}
			loc, hasZone = time.FixedZone("", sign*number(1, 4)*60), true
		default:
			if at == len(text) || text[at] != '%' {
				err = errDate("it does not fit the format")
			}
			at++
		}
	}
	switch {
	case err != nil:
		return t, false, err
	case at < len(text):
		return t, false, errDate("it is longer than the format")
	case yearDay > 0:
		month, day = 1, yearDay+1 // one day late, as MongoDB's library is
	case isoYear >= 0:
		return isoDate(isoYear, isoWeek, isoDay, hour, minute, second, ms, loc), hasZone, nil
	}
	t = time.Date(year, time.Month(month), day, hour, minute, second, ms*1e6, loc)
	if yearDay == 0 && (int(t.Month()) != month || t.Day() != day) || hour > 23 || minute > 59 || second > 59 {
		return t, false, errDate("there is no such day or time")
	}
	return t, hasZone, nil
}

// isoDate is a day by the ISO week: week 1 has the year's first Thursday.
func isoDate(year, week, day, hour, minute, second, ms int, loc *time.Location) time.Time {
	fourth := time.Date(year, 1, 4, 0, 0, 0, 0, time.UTC)
	return time.Date(year, 1, 4-isoWeekday(fourth)+(week-1)*7+day, hour, minute, second, ms*1e6, loc)
}

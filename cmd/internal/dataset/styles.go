package dataset

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

// loadStyles finds out how each style shows a number. Nothing else tells a date from a number.
func (w *workbook) loadStyles(part string) error {
	formats := map[int]cellKind{}
	late := false // formats follow the styles that use them
	parse := func(p *xmlPart) {
		w.styles = nil
		for section := range p.children() {
			for e := range p.children() {
				switch {
				case section.Name.Local == "numFmts" && e.Name.Local == "numFmt":
					formats[p.number(e, "numFmtId")] = customFormat(attribute(e, "formatCode"))
					late = len(w.styles) > 0
				case section.Name.Local == "cellXfs" && e.Name.Local == "xf":
					id := p.number(e, "numFmtId")
					kind, custom := formats[id]
					if !custom {
						kind = builtInFormat(id)
					}
					w.styles = append(w.styles, kind)
				}
			}
		}
	}
	err := w.parts.read(part, parse)
	if err == nil && late {
		err = w.parts.read(part, parse)
	}
	return err
}

var (
	// formatLiterals are the parts of a number format that are not placeholders: text, padding, colors and locales.
	formatLiterals = regexp.MustCompile(`"[^"]*"|[\\_*].|\[[^\]]*\]|general|am/pm|a/p`)
	elapsedTime    = regexp.MustCompile(`^\[(h+|m+|s+)\]$`)
	secondFraction = regexp.MustCompile(`s[.,]0+`)
)

// customFormat classifies a number format by its first section.
func customFormat(code string) cellKind {
	elapsed := false
	plain := formatLiterals.ReplaceAllStringFunc(strings.ToLower(code), func(literal string) string {
		if !elapsedTime.MatchString(literal) {
			return ""
		}
		elapsed = true
		return "s"
	})
	plain, _, _ = strings.Cut(secondFraction.ReplaceAllString(plain, "s"), ";")
	switch {
	case strings.ContainsAny(plain, "0#"): // its letters are a unit without quotes
		return numberCell
	case strings.ContainsAny(plain, "yd"):
		return dateCell
	case elapsed:
		return durationCell
	case strings.ContainsAny(plain, "hs"):
		return clockCell
	case strings.Contains(plain, "m"):
		return dateCell
	}
	return numberCell
}

// builtInFormat classifies the formats of ECMA-376, part 1, 18.8.30.
func builtInFormat(id int) cellKind {
	switch {
	case id == 46, id == 79:
		return durationCell
	case id >= 18 && id <= 21, id == 32, id == 33, id == 45, id == 47, id == 75, id == 76, id == 78, id == 80:
		return clockCell
	case id >= 14 && id <= 22, id >= 27 && id <= 36, id >= 50 && id <= 58, id >= 71 && id <= 81:
		return dateCell
	}
	return numberCell
}

// timeText spells a number of days as its format shows it. It returns numberCell for a number that is no time.
func (w *workbook) timeText(days float64, format cellKind) (string, cellKind) {
	const dayMillis, firstDay, lastDay = 86_400_000, -693593, 2958465 // the years 1 to 9999
	if format == numberCell || days < firstDay || days >= lastDay+1 {
		return "", numberCell
	}
	millis := int64(math.Round(days * dayMillis))
	if format == durationCell || format == clockCell && days < 1 { // a time of day with more is a date
		sign := ""
		if millis < 0 {
			sign, millis = "-", -millis
		}
		return fmt.Sprintf("%s%02d%s", sign, millis/3_600_000, time.UnixMilli(millis).UTC().Format(":04:05.999")), format
	}
	epoch := time.Date(1899, 12, 30, 0, 0, 0, 0, time.UTC)
	if w.date1904 {
		epoch = time.Date(1904, 1, 1, 0, 0, 0, 0, time.UTC)
	} else if days >= 0 && days < 60 { // Excel counts a 29 February 1900; only other programs write earlier dates
		epoch = epoch.AddDate(0, 0, 1)
	}
	return dateText(time.UnixMilli(epoch.UnixMilli() + millis)), dateCell
}

func dateText(t time.Time) string {
	return strings.TrimSuffix(t.UTC().Format(time.RFC3339Nano), "T00:00:00Z")
}

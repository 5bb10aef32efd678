package query

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // so that every node knows the same zones

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	group := []operator{
		{name: "$dateToString", parse: parseDateToString, lazy: opDateToString},
		{name: "$dateFromString", parse: parseDateFromString, lazy: opDateFromString},
		{name: "$dateToParts", parse: parseDateToParts, run: opDateToParts},
		{name: "$dateFromParts", parse: parseDateFromParts, run: opDateFromParts},
		{name: "$dateAdd", parse: parseDateAdd, run: opDateAdd},
		{name: "$dateSubtract", parse: parseDateAdd, run: opDateAdd},
		{name: "$dateDiff", parse: parseDateDiff, run: opDateDiff},
		{name: "$dateTrunc", parse: parseDateTrunc, run: opDateTrunc},
		{name: "$tsSecond", min: 1, max: 1, run: opMongoTime},
		{name: "$tsIncrement", min: 1, max: 1, run: opMongoTime},
	}
	for name, part := range dateParts {
		group = append(group, datePart(name, part))
	}
	register(group)
}

var dateParts = map[string]func(time.Time) int{
	"$year": time.Time.Year, "$dayOfMonth": time.Time.Day, "$hour": time.Time.Hour, "$minute": time.Time.Minute, "$second": time.Time.Second,
	"$dayOfYear":    time.Time.YearDay,
	"$month":        func(t time.Time) int { return int(t.Month()) },
	"$millisecond":  func(t time.Time) int { return t.Nanosecond() / 1e6 },
	"$dayOfWeek":    func(t time.Time) int { return int(t.Weekday()) + 1 },
	"$isoDayOfWeek": isoWeekday,
	"$week":         weekOfYear,
	"$isoWeek":      func(t time.Time) int { _, week := t.ISOWeek(); return week },
	"$isoWeekYear":  func(t time.Time) int { year, _ := t.ISOWeek(); return year },
}

func isoWeekday(t time.Time) int { return (int(t.Weekday())+6)%7 + 1 }

// weekOfYear is 0 before the year's first Sunday.
func weekOfYear(t time.Time) int { return (t.YearDay() + 6 - int(t.Weekday())) / 7 }

// dateText is a timestamp as $toString writes it.
func dateText(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// instant is a value that stands for a time: a timestamp, MongoDB's, or an object
// ID.
func instant(v doc.Raw) (time.Time, bool) {
	switch v.Kind() {
	case doc.KindTime:
		return v.Time()
	case doc.KindMongoTime:
		t, _ := v.MongoTime()
		return time.Unix(int64(t.Seconds), 0).UTC(), true
	case doc.KindObjectID:
		id, _ := v.ObjectID()
		return time.Unix(int64(int32(uint32(id[0])<<24|uint32(id[1])<<16|uint32(id[2])<<8|uint32(id[3]))), 0).UTC(), true
	}
	return time.Time{}, false
}

func (e *evaluator) date(ms int64) doc.Raw {
	start := len(e.buf)
	e.buf = doc.AppendMillis(e.buf, ms)
	return e.since(start)
}

// zone reads a time zone: UTC, a place such as Europe/Oslo, or an offset.
func zone(x *expr, v doc.Raw) (*time.Location, error) {
	if v == nil {
		return time.UTC, nil
	}
	name, ok := v.Str()
	if !ok {
		return nil, x.at.failed(40517, "a time zone is a string, not %s", v.Kind().Phrase())
	}
	if loc := parseZone(name); loc != nil {
		return loc, nil
	}
	return nil, x.at.failed(40485, "%q is no time zone: expected one such as UTC, Europe/Oslo or +05:30", clip(name))
}

func parseZone(name string) *time.Location {
	switch {
	case name == "" || name == "Local":
		return nil
	case name == "UTC" || name == "GMT":
		return time.UTC
	case name[0] == '+' || name[0] == '-':
		digits := name[1:]
		if len(digits) == 5 && digits[2] == ':' {
			digits = digits[:2] + digits[3:]
		}
		n, err := strconv.ParseUint(digits, 10, 16)
		if err != nil || len(digits) != 2 && len(digits) != 4 {
			return nil
		}
		if len(digits) == 2 {
			n *= 100
		}
		seconds := int(n/100*3600 + n%100*60)
		if name[0] == '-' {
			seconds = -seconds
		}
		return time.FixedZone("", seconds)
	}
	loc, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}
	return loc
}

// datePart is an operator that takes a date, or a date and a time zone.
func datePart(name string, part func(time.Time) int) operator {
	return operator{name: name, parse: func(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
		if v.Kind() == doc.KindMap && !strings.HasPrefix(firstName(v), "$") {
			return p.named(at, v, depth, parameters{unknown: 40535, list: []parameter{{"date", 40539}, {"timezone", 0}}})
		}
		if v.Kind() == doc.KindArray {
			if v.Len() != 1 {
				return nil, at.bad(40536, "%s takes one date, %d were given", name, v.Len())
			}
			v, _ = doc.Element(v, 0)
		}
		arg, err := p.expression(at, v, depth+1)
		return &expr{shape: shapeCall, args: []*expr{arg, nil}}, err
	}, run: func(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
		if nullish(args[0]) || x.args[1] != nil && nullish(args[1]) {
			return null, nil
		}
		t, ok := instant(args[0])
		if !ok {
			return nil, x.at.failed(16006, "%s takes a timestamp, not %s", name, args[0].Kind().Phrase())
		}
		loc, err := zone(x, args[1])
		if err != nil {
			return nil, err
		}
		n := int64(part(t.In(loc)))
		if name == "$isoWeekYear" {
			return e.long(n), nil
		}
		return e.int(n), nil
	}}
}

func opMongoTime(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	t, ok := args[0].MongoTime()
	switch {
	case !ok:
		code := int32(5687301)
		if x.op.name == "$tsIncrement" {
			code++
		}
		return x.mismatch(args[0], code, "a MongoDB timestamp")
	case x.op.name == "$tsSecond":
		return e.long(int64(t.Seconds)), nil
	}
	return e.long(int64(t.Counter)), nil
}

func parseDateToString(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 18629, unknown: 18534, list: []parameter{{"date", 18628}, {"format", 0}, {"timezone", 0}, {"onNull", 0}}})
}

// dateFormat has the first three arguments of $dateToString or $dateFromString.
type dateFormat struct {
	value  doc.Raw // a date, or its text
	format string
	loc    *time.Location
	null   bool // the format or the time zone is given, and is null or missing
}

// dateFormat computes them. known are the letters that may follow a % in the format.
func (e *evaluator) dateFormat(x *expr, notText int32, known string) (d dateFormat, err error) {
	var args [3]doc.Raw
	for i := range args {
		if x.args[i] == nil {
			continue
		}
		if args[i], err = e.run(x.args[i]); err != nil {
			return d, err
		}
		d.null = d.null || i > 0 && nullish(args[i])
	}
	format, ok := args[1].Str()
	if !ok && !nullish(args[1]) {
		return d, x.at.failed(notText, "the format is a string, not %s", args[1].Kind().Phrase())
	}
	d.value, d.format, d.loc = args[0], format, time.UTC
	err = checkFormat(x, format, known)
	if err == nil && !nullish(args[2]) {
		d.loc, err = zone(x, args[2])
	}
	return d, err
}

func opDateToString(e *evaluator, x *expr) (doc.Raw, error) {
	d, err := e.dateFormat(x, 18533, "dmYGHMSLjuUVwzZbB%")
	switch {
	case err != nil:
		return nil, err
	case nullish(d.value) && x.args[3] != nil:
		return e.run(x.args[3])
	case d.null:
		return null, nil
	case x.args[1] == nil && d.loc == time.UTC:
		d.format = "%Y-%m-%dT%H:%M:%S.%LZ"
	case x.args[1] == nil:
		d.format = "%Y-%m-%dT%H:%M:%S.%L"
	}
	t, ok := instant(d.value)
	if !ok {
		return x.mismatch(d.value, 16006, "a timestamp")
	}
	text, err := formatDate(x, t.In(d.loc), d.format)
	return e.string(text), err
}

func parseDateFromString(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 40540, unknown: 40541, list: []parameter{{"dateString", 40542}, {"format", 0}, {"timezone", 0}, {"onError", 0}, {"onNull", 0}}})
}

func opDateFromString(e *evaluator, x *expr) (doc.Raw, error) {
	d, err := e.dateFormat(x, 40684, "dmYGHMSLjuVzZbB%")
	if err != nil {
		return nil, err
	}
	text, ok := d.value.Str()
	var t time.Time
	switch {
	case nullish(d.value) && x.args[4] != nil:
		return e.run(x.args[4])
	case nullish(d.value), ok && d.null:
		return null, nil
	case !ok:
		err = x.at.failed(codeConversionFailed, "dateString must be a string, not %s", d.value.Kind().Phrase())
	default:
		own := false // the text has a time zone
		if x.args[1] != nil {
			t, own, err = scanDate(text, d.format, d.loc)
		} else {
			t, own, err = readDate(text, d.loc)
		}
		if err == nil && own && d.loc != time.UTC {
			err = errDate("it has a time zone, and there is the argument timezone")
		}
		if err != nil {
			err = x.at.failed(codeConversionFailed, "%q is no date: %v", clip(text), err)
		}
	}
	if err != nil {
		if x.args[3] != nil {
			return e.run(x.args[3])
		}
		return nil, err
	}
	return e.date(t.UnixMilli()), nil
}

func parseDateToParts(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 40524, unknown: 40520, list: []parameter{{"date", 40522}, {"timezone", 0}, {"iso8601", 0}}})
}

func opDateToParts(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if x.args[2] != nil {
		if nullish(args[2]) {
			return null, nil
		}
		if args[2].Kind() != doc.KindBool {
			return nil, x.at.failed(40521, "iso8601 must be a bool, not %s", args[2].Kind().Phrase())
		}
	}
	if x.args[1] != nil && nullish(args[1]) {
		return null, nil
	}
	loc, err := zone(x, args[1])
	if err != nil {
		return nil, err
	}
	t, ok := instant(args[0])
	if !ok {
		return x.mismatch(args[0], 16006, "a timestamp")
	}
	t = t.In(loc)
	names := []string{"year", "month", "day", "hour", "minute", "second", "millisecond"}
	parts := []int{t.Year(), int(t.Month()), t.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond() / 1e6}
	if truth(args[2]) {
		copy(names, []string{"isoWeekYear", "isoWeek", "isoDayOfWeek"})
		parts[0], parts[1] = t.ISOWeek()
		parts[2] = isoWeekday(t)
	}
	values := make([]doc.Raw, len(parts))
	for i, n := range parts {
		values[i] = e.int(int64(n))
	}
	return e.object(names, values), nil
}

// dateFields are in the order in which MongoDB evaluates them, because the first null or error decides.
var dateFields = []parameter{
	{"hour", 0}, {"minute", 0}, {"second", 0}, {"millisecond", 0},
	{"year", 0}, {"month", 0}, {"day", 0}, {"isoWeekYear", 0}, {"isoWeek", 0}, {"isoDayOfWeek", 0}, {"timezone", 0},
}

// Positions in dateFields.
const atMillisecond, atYear, atISOYear, atTimezone = 3, 4, 7, 10

func parseDateFromParts(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x, err := p.named(at, v, depth, parameters{notMap: 40519, unknown: 40518, list: dateFields})
	if err != nil {
		return nil, err
	}
	calendar, iso := x.args[atYear:atISOYear], x.args[atISOYear:atTimezone]
	switch {
	case calendar[0] == nil && iso[0] == nil:
		return nil, at.bad(40516, "$dateFromParts needs year or isoWeekYear")
	case calendar[0] != nil && cmp.Or(iso...) != nil:
		return nil, at.bad(40489, "year cannot stand beside parts of ISO weeks")
	case iso[0] != nil && cmp.Or(calendar...) != nil:
		return nil, at.bad(40525, "isoWeekYear cannot stand beside month or day")
	}
	return x, nil
}

func opDateFromParts(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n := [atTimezone]int{atYear: 0, 1, 1, atISOYear: 0, 1, 1}
	for i, field := range dateFields[:atTimezone] {
		if x.args[i] == nil {
			continue
		}
		if nullish(args[i]) {
			return null, nil
		}
		v, ok := wholeNumber(args[i])
		if !ok {
			return nil, x.at.failed(40515, "%s must be a whole number, not %s", field.name, show(args[i]))
		}
		if (i == atYear || i == atISOYear) && (v < 1 || v > 9999) {
			return nil, x.at.failed(40523, "%s must be from 1 to 9999, not %d", field.name, v)
		}
		if most := int64(32767); i != atMillisecond && (v < -most-1 || v > most) {
			return nil, x.at.failed(31034, "%s must be from %d to %d, not %d", field.name, -most-1, most, v)
		}
		n[i] = int(v)
	}
	if x.args[atTimezone] != nil && nullish(args[atTimezone]) {
		return null, nil
	}
	loc, err := zone(x, args[atTimezone])
	if err != nil {
		return nil, err
	}
	var t time.Time
	if x.args[atISOYear] != nil {
		t = isoDate(n[atISOYear], n[atISOYear+1], n[atISOYear+2], n[0], n[1], n[2], 0, loc)
	} else {
		t = time.Date(n[atYear], time.Month(n[atYear+1]), n[atYear+2], n[0], n[1], n[2], 0, loc)
	}
	return e.millis(x, t.UnixMilli(), int64(n[atMillisecond]))
}

// units of time, as operators name them.
var units = []string{"year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond"}

func unitOf(x *expr, v doc.Raw) (string, error) {
	name, ok := v.Str()
	if !ok {
		return "", x.at.failed(5439013, "a unit is a string, not %s", phrase(v))
	}
	if slices.Contains(units, name) {
		return name, nil
	}
	return "", x.at.failed(codeFailedToParse, "%q is no unit: expected %s", clip(name), strings.Join(units, ", "))
}

func parseDateAdd(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 5166400, unknown: 5166401, list: []parameter{{"startDate", 5166402}, {"unit", 5166402}, {"amount", 5166402}, {"timezone", 0}}})
}

func opDateAdd(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args[:3]) || x.args[3] != nil && nullish(args[3]) {
		return null, nil
	}
	unit, err := unitOf(x, args[1])
	if err != nil {
		return nil, err
	}
	t, ok := instant(args[0])
	if !ok {
		return nil, x.at.failed(5166403, "startDate must be a timestamp, not %s", args[0].Kind().Phrase())
	}
	n, ok := wholeNumber(args[2])
	if !ok {
		return nil, x.at.failed(5166405, "the amount must be a whole number, not %s", show(args[2]))
	}
	loc, err := zone(x, args[3])
	if err != nil {
		return nil, err
	}
	if x.op.name == "$dateSubtract" {
		if n == math.MinInt64 {
			return nil, x.at.failed(6045000, "the amount is out of range")
		}
		n = -n
	}
	moved, ok := addUnits(t.In(loc), unit, n)
	if !ok {
		return nil, x.at.failed(5976500, "the amount %d is out of range", n)
	}
	if math.Abs(float64(moved.Unix())) > math.MaxInt64/1000 {
		return nil, x.at.failed(5166406, "the timestamp would be out of range")
	}
	return e.date(moved.UnixMilli()), nil
}

var unitMillis = map[string]int64{"week": 7 * 86_400_000, "day": 86_400_000, "hour": 3_600_000, "minute": 60_000, "second": 1000, "millisecond": 1}

// maxYears is more than a timestamp can span, both ways.
const maxYears = 300_000_000

// addUnits moves a local time. Days and more keep the time of day, months and
// more end at the last day of a month that is too short.
func addUnits(t time.Time, unit string, n int64) (time.Time, bool) {
	months := map[string]int64{"year": 12, "quarter": 3, "month": 1}[unit]
	if months > 0 {
		if n > 12*maxYears/months || n < -12*maxYears/months {
			return t, false
		}
		return addMonths(t, int(months*n)), true
	}
	by := unitMillis[unit]
	if n > math.MaxInt64/by || n < math.MinInt64/by {
		return t, false
	}
	if unit == "week" {
		n *= 7
	}
	if unit == "week" || unit == "day" {
		if n > 366*maxYears || n < -366*maxYears {
			return t, false
		}
		return t.AddDate(0, 0, int(n)), true
	}
	n *= by
	ms := t.UnixMilli()
	if total := ms + n; (total > ms) == (n > 0) || n == 0 {
		return time.UnixMilli(total).In(t.Location()), true
	}
	return t, false
}

func addMonths(t time.Time, n int) time.Time {
	first := time.Date(t.Year(), t.Month()+time.Month(n), 1, 0, 0, 0, 0, time.UTC)
	last := first.AddDate(0, 1, -1).Day()
	return time.Date(first.Year(), first.Month(), min(t.Day(), last), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), t.Location())
}

func parseDateDiff(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 5166301, unknown: 5166302, list: []parameter{{"startDate", 5166303}, {"endDate", 5166304}, {"unit", 5166305}, {"timezone", 0}, {"startOfWeek", 0}}})
}

// weekStart reads the day on which weeks begin.
func weekStart(x *expr, v doc.Raw) (time.Weekday, error) {
	if v == nil {
		return time.Sunday, nil
	}
	name, ok := v.Str()
	if !ok {
		return 0, x.at.failed(5439015, "startOfWeek is a string, not %s", v.Kind().Phrase())
	}
	for day := time.Sunday; day <= time.Saturday; day++ {
		if strings.EqualFold(name, day.String()) || strings.EqualFold(name, day.String()[:3]) {
			return day, nil
		}
	}
	return 0, x.at.failed(5439016, "%q is no day of the week", clip(name))
}

// dayNumber counts local days.
func dayNumber(t time.Time) int64 {
	_, offset := t.Zone()
	return floorDiv(t.Unix()+int64(offset), 86400)
}

func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// unitNumber counts the units of time that begin up to t.
func unitNumber(t time.Time, unit string, start time.Weekday) int64 {
	switch unit {
	case "year":
		return int64(t.Year())
	case "quarter":
		return int64(t.Year())*4 + int64(t.Month()-1)/3
	case "month":
		return int64(t.Year())*12 + int64(t.Month()-1)
	case "week": // day 0 was a Thursday
		return floorDiv(dayNumber(t)+int64(time.Thursday-start), 7)
	case "day":
		return dayNumber(t)
	}
	// Offsets of whole hours do not matter, and a change of them is no time.
	_, offset := t.Zone()
	return floorDiv(t.UnixMilli()+int64(offset%3600)*1000, unitMillis[unit])
}

func opDateDiff(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args[:3]) || x.args[3] != nil && nullish(args[3]) {
		return null, nil
	}
	unit, err := unitOf(x, args[2])
	if err != nil {
		return nil, err
	}
	start := time.Sunday
	if unit == "week" {
		if x.args[4] != nil && nullish(args[4]) {
			return null, nil
		}
		if start, err = weekStart(x, args[4]); err != nil {
			return nil, err
		}
	}
	from, ok := instant(args[0])
	to, ok2 := instant(args[1])
	if !ok || !ok2 {
		return nil, x.at.failed(5166307, "$dateDiff takes timestamps, not %s and %s", args[0].Kind().Phrase(), args[1].Kind().Phrase())
	}
	loc, err := zone(x, args[3])
	if err != nil {
		return nil, err
	}
	return e.long(unitNumber(to.In(loc), unit, start) - unitNumber(from.In(loc), unit, start)), nil
}

func parseDateTrunc(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 5439007, unknown: 5439008, list: []parameter{{"date", 5439009}, {"unit", 5439010}, {"binSize", 0}, {"timezone", 0}, {"startOfWeek", 0}}})
}

func opDateTrunc(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	for i, v := range args {
		if x.args[i] != nil && nullish(v) && i != 4 {
			return null, nil
		}
	}
	unit, err := unitOf(x, args[1])
	if err != nil {
		return nil, err
	}
	start := time.Sunday
	if unit == "week" {
		if x.args[4] != nil && nullish(args[4]) {
			return null, nil
		}
		if start, err = weekStart(x, args[4]); err != nil {
			return nil, err
		}
	}
	t, ok := instant(args[0])
	if !ok {
		return nil, x.at.failed(5166307, "$dateTrunc takes a timestamp, not %s", args[0].Kind().Phrase())
	}
	size := int64(1)
	if args[2] != nil {
		if size, ok = wholeNumber(args[2]); !ok {
			return nil, x.at.failed(5439017, "binSize must be a whole number, not %s", show(args[2]))
		}
		if size <= 0 {
			return nil, x.at.failed(5439018, "binSize must be above 0, not %d", size)
		}
	}
	loc, err := zone(x, args[3])
	if err != nil {
		return nil, err
	}
	truncated, ok := truncate(t.In(loc), unit, size, start)
	if !ok {
		code := int32(5439002)
		if unitMillis[unit] == 0 || unit == "week" || unit == "day" {
			code = 5439006
		}
		return nil, x.at.failed(code, "binSize %d is out of range", size)
	}
	return e.date(truncated.UnixMilli()), nil
}

// truncate is the beginning of the bin that t is in. Bins are counted from the
// year 2000.
func truncate(t time.Time, unit string, size int64, start time.Weekday) (time.Time, bool) {
	loc := t.Location()
	months := map[string]int64{"year": 12, "quarter": 3, "month": 1}[unit]
	if months > 0 {
		if size > 100_000_000_000/months {
			return t, false
		}
		since := (int64(t.Year())-2000)*12 + int64(t.Month()-1)
		bin := floorDiv(since, size*months) * size * months
		if bin < -12*maxYears {
			return t, false
		}
		return time.Date(2000, 1+time.Month(bin), 1, 0, 0, 0, 0, loc), true
	}
	if size > math.MaxInt64/unitMillis[unit] {
		return t, false
	}
	if unit == "week" || unit == "day" {
		origin := int64(10957) // 2000-01-01, a Saturday
		if unit == "week" {
			size *= 7
			origin += (int64(start) - int64(time.Saturday) + 7) % 7
		}
		bin := floorDiv(dayNumber(t)-origin, size) * size
		return time.Date(1970, 1, 1+int(origin+bin), 0, 0, 0, 0, loc), true
	}
	origin := time.Date(2000, 1, 1, 0, 0, 0, 0, loc).UnixMilli()
	by := size * unitMillis[unit]
	return time.UnixMilli(origin + floorDiv(t.UnixMilli()-origin, by)*by).In(loc), true
}

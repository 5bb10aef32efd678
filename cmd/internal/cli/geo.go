package cli

import (
	"math"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// distanceField is the field in which idb find --near prints the distance in meters.
const distanceField = "_distance"

// nearOption reads --near, --near-field and --within.
func nearOption(c *cli.Context) ([]client.ReadOption, error) {
	if !c.IsSet("near") {
		if c.IsSet("within") || c.IsSet("near-field") {
			return nil, exit.Usagef("%s: --within and --near-field require --near", c.Command.HelpName)
		}
		return nil, nil
	}
	from := client.Nearest{Field: c.String("near-field")}
	longitude, latitude, _ := strings.Cut(c.String("near"), ",")
	from.Longitude, from.Latitude = floatOrNaN(longitude), floatOrNaN(latitude)
	if !(math.Abs(from.Longitude) <= 180 && math.Abs(from.Latitude) <= 90) {
		return nil, exit.Usagef("%s: --near %q: expected LONGITUDE,LATITUDE in degrees, up to 180 and 90, such as 13.40,52.52", c.Command.HelpName, c.String("near"))
	}
	if c.IsSet("within") {
		if from.MaxMeters = metersOf(c.String("within")); !(from.MaxMeters > 0) {
			return nil, exit.Usagef("%s: --within %q: expected a positive distance with the unit m, km or mi, such as 50km", c.Command.HelpName, c.String("within"))
		}
	}
	return []client.ReadOption{client.Near(from)}, nil
}

func floatOrNaN(text string) float64 {
	f, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil {
		return math.NaN()
	}
	return f
}

// metersOf reads a distance with its unit. It returns NaN for anything else.
func metersOf(text string) float64 {
	number := strings.TrimRight(text, "kmi")
	if meters, ok := map[string]float64{"m": 1, "km": 1000, "mi": 1609.344}[text[len(number):]]; ok {
		return floatOrNaN(number) * meters
	}
	return math.NaN()
}

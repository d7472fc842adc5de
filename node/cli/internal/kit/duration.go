package kit

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// Days is a duration flag that also accepts days, such as "30d". Read it with Context.Duration.
type Days time.Duration

func (d *Days) String() string { return time.Duration(*d).String() }

// Get implements flag.Getter.
func (d *Days) Get() any { return time.Duration(*d) }

func (d *Days) Set(text string) error {
	if n, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		*d = Days(time.Duration(n) * 24 * time.Hour)
		return nil
	}
	value, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("must be a duration such as 90m, 12h or 30d")
	}
	*d = Days(value)
	return nil
}

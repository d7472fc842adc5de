package cli

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// days is a duration flag that also accepts days, such as "30d". Read it with Context.Duration.
type days time.Duration

func (d *days) String() string { return time.Duration(*d).String() }

// Get implements flag.Getter.
func (d *days) Get() any { return time.Duration(*d) }

func (d *days) Set(text string) error {
	if n, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		*d = days(time.Duration(n) * 24 * time.Hour)
		return nil
	}
	value, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("must be a duration such as 90m, 12h or 30d")
	}
	*d = days(value)
	return nil
}

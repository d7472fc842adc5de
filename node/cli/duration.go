package cli

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// days is the value of a flag for a long time, which may be given in days. Context.Duration reads it.
type days time.Duration

func (d *days) String() string { return time.Duration(*d).String() }

func (d *days) Set(text string) error {
	if n, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		*d = days(time.Duration(n) * 24 * time.Hour)
		return nil
	}
	value, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("write a time such as 90m, 12h or 30d")
	}
	*d = days(value)
	return nil
}

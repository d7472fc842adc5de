package lean

import (
	"regexp"
	"sync"
)

// Pattern is a regular expression that is compiled on first use. It is safe for concurrent use.
type Pattern struct {
	expr string
	once sync.Once
	re   *regexp.Regexp
}

// Regexp replaces [regexp.MustCompile] for package-level variables, which every process would compile at its start. expr
// must be a constant, so that TestPatternsCompile can check it.
func Regexp(expr string) *Pattern { return &Pattern{expr: expr} }

// Compiled returns the compiled expression.
func (p *Pattern) Compiled() *regexp.Regexp {
	p.once.Do(func() { p.re = regexp.MustCompile(p.expr) })
	return p.re
}

// MatchString calls [regexp.Regexp.MatchString].
func (p *Pattern) MatchString(s string) bool { return p.Compiled().MatchString(s) }

// FindStringSubmatch calls [regexp.Regexp.FindStringSubmatch].
func (p *Pattern) FindStringSubmatch(s string) []string { return p.Compiled().FindStringSubmatch(s) }

// ReplaceAllString calls [regexp.Regexp.ReplaceAllString].
func (p *Pattern) ReplaceAllString(s, with string) string {
	return p.Compiled().ReplaceAllString(s, with)
}

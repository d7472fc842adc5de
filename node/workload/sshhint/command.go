package sshhint

import (
	"cmp"
	"strings"
)

// AnyHost stands for a node's address in a hint whose author does not know it. The agent replaces it in its own alerts.
const AnyHost = "NODE"

// Command returns, in backquotes, a command line that runs a command as root on host. Hints use it because they are
// usually read on another machine.
func Command(host string, command ...string) string {
	line := "ssh " + cmp.Or(host, AnyHost) + " sudo"
	for _, word := range command {
		line += " " + shellWord(shellWord(word)) // the local and the remote shell each remove one level
	}
	return "`" + line + "`"
}

// shellWord quotes a word for a POSIX shell, if it needs that.
func shellWord(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+.,/:@"
	switch {
	case word != "" && strings.Trim(word, plain) == "":
		return word
	case strings.Trim(word, plain+" '") == "" && strings.Contains(word, "'"):
		return `"` + word + `"`
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

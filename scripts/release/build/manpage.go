package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/release"
)

const manHeader = `.TH PICCOLO 1 %s "piccolo %s" "Piccolo Manual"
.nh
.ad l
.SH NAME
piccolo \- a container cluster for small boards
.SH SYNOPSIS
.B piccolo
COMMAND [options] [arguments]
.SH DESCRIPTION
Piccolo runs Compose projects on a cluster of boards. The same binary is the client and each node's daemon.
`

const manFooter = `.SH SEE ALSO
.BR podman (1)
.PP
The manual is in /usr/local/share/piccolo/docs on a node, and in the docs directory of each tarball.
Its page commands.md describes the settings and the exit codes.
`

var (
	// helpHeading matches a line such as "OPTIONS:" or "Deploy apps:".
	helpHeading = regexp.MustCompile(`^(\S.*):$`)
	// helpRow matches a row of two columns: a flag or some commands, and their purpose.
	helpRow = regexp.MustCompile(`^ +(\S.*?)  +(\S.*)$`)
	// roffEscapes keeps the characters that roff would interpret, or replace with typographic ones.
	roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`)
)

// helpFunc returns the help of a command such as "app ls", or the overview for "".
type helpFunc func(command string) (string, error)

// manPage converts the help of every command to piccolo(1). Working from that text keeps the converter out of the
// piccolo binary.
func manPage(m release.Manifest, help helpFunc) ([]byte, error) {
	overview, err := help("")
	if err != nil {
		return nil, err
	}
	var page strings.Builder
	fmt.Fprintf(&page, manHeader, m.Time.Format(time.DateOnly), m.Version)
	_, overview, _ = strings.Cut(overview, "\n") // the synopsis
	commands := writeHelp(&page, overview)
	if len(commands) == 0 {
		return nil, errors.New("cannot generate the man page: found no commands in piccolo --help")
	}
	page.WriteString(".SH COMMANDS\n")
	for i, command := range commands {
		if slices.Index(commands, command) < i { // the overview lists it in two groups
			continue
		}
		if err := writeCommand(&page, command, help); err != nil {
			return nil, err
		}
	}
	page.WriteString(manFooter)
	return []byte(page.String()), nil
}

// writeCommand writes the sections of a command and of its subcommands.
func writeCommand(page *strings.Builder, command string, help helpFunc) error {
	text, err := help(command)
	if err != nil {
		return err
	}
	fmt.Fprintf(page, ".SS %s\n", roff("piccolo "+command))
	for _, name := range writeHelp(page, text) {
		if err := writeCommand(page, command+" "+name, help); err != nil {
			return err
		}
	}
	return nil
}

// writeHelp converts one help text, and returns the commands that it lists.
func writeHelp(page *strings.Builder, help string) (commands []string) {
	section := ""
	for line := range strings.SplitSeq(help, "\n") {
		text := strings.TrimSpace(line)
		heading := helpHeading.FindStringSubmatch(line)
		row := helpRow.FindStringSubmatch(line)
		switch {
		case text == "", strings.HasPrefix(text, "--help, -h"):
		case heading != nil:
			section = heading[1]
			if isOverviewGroup := section != strings.ToUpper(section); isOverviewGroup {
				fmt.Fprintf(page, ".SS %s\n", roff(section))
			}
		case section == "NAME":
			_, purpose, _ := strings.Cut(text, " - ")
			fmt.Fprintf(page, "%s\n", roff(purpose))
		case section == "USAGE":
			fmt.Fprintf(page, ".PP\n\\fB%s\\fR\n", roff(text))
		case section == "DESCRIPTION" && strings.HasPrefix(line, "     "): // an example
			fmt.Fprintf(page, ".RS 4\n%s\n.RE\n", roff(text))
		case section != "DESCRIPTION" && row != nil:
			fmt.Fprintf(page, ".TP\n\\fB%s\\fR\n%s\n", roff(row[1]), roff(row[2]))
			commands = append(commands, commandsInRow(section, row[1])...)
		default:
			fmt.Fprintf(page, ".PP\n%s\n", roff(text))
			if names, ok := strings.CutPrefix(line, "Other commands: "); ok {
				commands = append(commands, strings.Split(names, ", ")...)
			}
		}
	}
	return commands
}

// commandsInRow returns the commands in the first column of a row.
func commandsInRow(section, column string) []string {
	if strings.HasPrefix(column, "-") {
		return nil
	}
	names := strings.Split(column, ", ")
	if section == "COMMANDS" {
		return names[:1] // the others are aliases
	}
	return names
}

// roff escapes a line of text. The result is ASCII, because not every man reads UTF-8.
func roff(text string) string {
	var escaped strings.Builder
	if strings.HasPrefix(text, ".") {
		escaped.WriteString(`\&`)
	}
	for _, r := range roffEscapes.Replace(text) {
		if r > '~' {
			fmt.Fprintf(&escaped, `\[u%04X]`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	return escaped.String()
}

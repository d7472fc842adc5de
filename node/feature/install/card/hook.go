package card

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/topology/textfile"
)

// A hook is one added line or a few added parameters. Everything that the user or Raspberry Pi Imager wrote is
// preserved, and the board can remove the hook with sed.

const (
	marker = " # piccolo card"
	// cmdlineWords run the script during a normal boot. By default systemd.run uses a separate boot, which would
	// consume the first boot that units with ConditionFirstBoot depend on.
	cmdlineWords = " systemd.run=" + boardScript + " systemd.run_success_action=none systemd.run_failure_action=none" +
		" systemd.unit=graphical.target systemd.wants=kernel-command-line.service"
	// cloudCommand checks that the script exists, because the command remains in cloud-init's cached user-data.
	cloudCommand = `[sh, -c, "test ! -f ` + boardScript + ` || sh ` + boardScript + `"]`
)

// hook sets Kind and returns the files with the hook added to one of them.
func (c *Card) hook(files map[string]string, cmdline []string, cloudInit bool) (map[string]string, error) {
	runs := func(suffix string) bool {
		return slices.ContainsFunc(cmdline, func(w string) bool {
			return strings.HasPrefix(w, "systemd.run=") && strings.HasSuffix(w, suffix)
		})
	}
	var err error
	if runs("/"+firstrunFile) && files[firstrunFile] != "" {
		c.Kind = Firstrun
		files[firstrunFile], err = hookFirstrun(files[firstrunFile])
		return files, err
	}
	if cloudInit {
		text, ok, err := hookUserData(files[userDataFile])
		if ok || err != nil {
			c.Kind = CloudInit
			files[userDataFile] = text
			return files, err
		}
	}
	if runs("") || slices.ContainsFunc(cmdline, func(w string) bool { return strings.HasPrefix(w, "systemd.unit=") }) {
		return nil, errors.New("cmdline.txt has a systemd.run or systemd.unit parameter " +
			"that does not refer to a firstrun.sh on this card: remove it, or rewrite the card")
	}
	c.Kind = Cmdline
	files[cmdlineFile], err = hookCmdline(files[cmdlineFile])
	return files, err
}

func unhook(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if !strings.Contains(line, boardScript) || !strings.Contains(line, marker) {
			out.WriteString(line)
		}
	}
	return out.String()
}

func unhookCmdline(text string) string { return strings.ReplaceAll(text, cmdlineWords, "") }

// hookCmdline appends to the first line, the only one that the firmware reads.
func hookCmdline(text string) (string, error) {
	text = textfile.Decode(text)
	end := strings.IndexAny(text, "\r\n")
	if end < 0 {
		end = len(text)
	}
	if !strings.Contains(text[:end], "root=") {
		return "", errors.New("the first line of cmdline.txt has no root=, so this card cannot boot: rewrite the card")
	}
	return text[:end] + cmdlineWords + text[end:], nil
}

// hookFirstrun inserts the hook at the top, because Raspberry Pi OS truncates the script before running it. The unit
// starts after the reboot that follows the script.
func hookFirstrun(text string) (string, error) {
	// The kernel cannot execute a script that an editor saved with a BOM or CRLF.
	first, rest, _ := strings.Cut(strings.ReplaceAll(textfile.Decode(text), "\r\n", "\n"), "\n")
	isShell := func(w string) bool { return strings.HasSuffix(w, "sh") }
	if !strings.HasPrefix(first, "#!") || !slices.ContainsFunc(strings.Fields(first), isShell) {
		return "", errors.New("firstrun.sh is not a shell script: its first line must be #!/bin/sh or #!/bin/bash")
	}
	return first + "\nsh " + boardScript + " enable" + marker + "\n" + rest, nil
}

// hookUserData adds a bootcmd. cloud-init tries a runcmd only once, so a power cut during the first boot would lose it.
// ok is false if the user-data cannot be extended by one line, for example because it is a script.
func hookUserData(text string) (_ string, ok bool, _ error) {
	text = textfile.Decode(text) // cloud-init ignores a file with a BOM
	if strings.TrimSpace(text) == "" {
		text = "#cloud-config\n"
	}
	if strings.Fields(text)[0] != "#cloud-config" {
		return "", false, nil
	}
	key, list, err := bootcmd(text)
	if err != nil {
		return "", false, fmt.Errorf("invalid user-data (cloud-init could not create a user from it either): %w", err)
	}
	eol := "\n"
	if strings.Contains(text, "\r\n") {
		eol = "\r\n"
	}
	if !strings.HasSuffix(text, "\n") {
		text += eol
	}
	lines := slices.Collect(strings.Lines(text))
	at := len(lines)
	line := "bootcmd: [" + cloudCommand + "]"
	items := 0
	if key != nil {
		at = min(key.Line, len(lines))
		line = strings.Repeat(" ", list.Column-1) + "- " + cloudCommand
		items = len(list.Content)
	}
	text = strings.Join(slices.Insert(lines, at, line+marker+eol), "")
	_, list, err = bootcmd(text)
	return text, err == nil && list != nil && list.Kind == yaml.SequenceNode && len(list.Content) == items+1, nil
}

// bootcmd returns the bootcmd key and its value. Like cloud-init, it uses the last of duplicate keys.
func bootcmd(text string) (key, value *yaml.Node, err error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) == 0 || doc.Content[0].Tag == "!!null" {
		return nil, nil, err
	}
	top := doc.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, nil, errors.New("expected a YAML mapping with lines such as `hostname: kitchen`")
	}
	for pair := range slices.Chunk(top.Content, 2) {
		if pair[0].Value == "bootcmd" {
			key, value = pair[0], pair[1]
		}
	}
	return key, value, nil
}

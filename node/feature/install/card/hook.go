package card

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	yaml "go.yaml.in/yaml/v3"
)

// A hook is one added line or a few added words, so that every other byte of what a person or
// Raspberry Pi Imager wrote stays, and the board can take the hook out again with sed.

const (
	marker = " # piccolo card"
	bom    = "\ufeff"
	// cmdlineWords run the script beside a normal boot. The usual systemd.run has a boot of its
	// own, which would use up the first boot that units with ConditionFirstBoot wait for.
	cmdlineWords = " systemd.run=" + boardScript + " systemd.run_success_action=none systemd.run_failure_action=none" +
		" systemd.unit=graphical.target systemd.wants=kernel-command-line.service"
	// cloudCommand outlives the script in cloud-init's copy of user-data.
	cloudCommand = `[sh, -c, "test ! -f ` + boardScript + ` || sh ` + boardScript + `"]`
)

// hook sets Kind, and returns the files with the hook in one of them.
func (c *Card) hook(files map[string]string, cmdline []string, cloudInit bool) (map[string]string, error) {
	runs := func(suffix string) bool {
		return slices.ContainsFunc(cmdline, func(w string) bool { return strings.HasPrefix(w, "systemd.run=") && strings.HasSuffix(w, suffix) })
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
			c.Kind, files[userDataFile] = CloudInit, text
			return files, err
		}
	}
	if runs("") || slices.ContainsFunc(cmdline, func(w string) bool { return strings.HasPrefix(w, "systemd.unit=") }) {
		return nil, errors.New("cmdline.txt has a systemd.run or systemd.unit that is not for a firstrun.sh on this card: remove these words, or write the card again")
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

// hookCmdline adds to the first line: the firmware reads no other.
func hookCmdline(text string) (string, error) {
	text = strings.TrimPrefix(text, bom)
	end := strings.IndexAny(text, "\r\n")
	if end < 0 {
		end = len(text)
	}
	if !strings.Contains(text[:end], "root=") {
		return "", errors.New("the first line of cmdline.txt has no root=, so this card does not boot: write it again")
	}
	return text[:end] + cmdlineWords + text[end:], nil
}

// hookFirstrun adds to the top: Raspberry Pi OS cuts off the script's end before it runs it.
// The unit starts after the reboot that follows the script.
func hookFirstrun(text string) (string, error) {
	// With a BOM or CRLF from an editor the kernel could not start the script.
	first, rest, _ := strings.Cut(strings.ReplaceAll(strings.TrimPrefix(text, bom), "\r\n", "\n"), "\n")
	if !strings.HasPrefix(first, "#!") || !slices.ContainsFunc(strings.Fields(first), func(w string) bool { return strings.HasSuffix(w, "sh") }) {
		return "", errors.New("firstrun.sh is not a shell script: its first line must be #!/bin/sh or #!/bin/bash")
	}
	return first + "\nsh " + boardScript + " enable" + marker + "\n" + rest, nil
}

// hookUserData adds a bootcmd. A runcmd would be lost if power went in the first boot: cloud-init
// tries it once. ok is false for user-data that one more line cannot extend, such as a script.
func hookUserData(text string) (_ string, ok bool, _ error) {
	text = strings.TrimPrefix(text, bom) // with it cloud-init ignores the file
	if strings.TrimSpace(text) == "" {
		text = "#cloud-config\n"
	}
	if strings.Fields(text)[0] != "#cloud-config" {
		return "", false, nil
	}
	key, list, err := bootcmd(text)
	if err != nil {
		return "", false, fmt.Errorf("user-data is not valid, so the board would get no user from it either: %w", err)
	}
	eol := "\n"
	if strings.Contains(text, "\r\n") {
		eol = "\r\n"
	}
	if !strings.HasSuffix(text, "\n") {
		text += eol
	}
	lines := slices.Collect(strings.Lines(text))
	at, line, items := len(lines), "bootcmd: ["+cloudCommand+"]", 0
	if key != nil {
		at, line, items = min(key.Line, len(lines)), strings.Repeat(" ", list.Column-1)+"- "+cloudCommand, len(list.Content)
	}
	text = strings.Join(slices.Insert(lines, at, line+marker+eol), "")
	_, list, err = bootcmd(text)
	return text, err == nil && list != nil && list.Kind == yaml.SequenceNode && len(list.Content) == items+1, nil
}

// bootcmd finds that key and its value. Of several cloud-init takes the last.
func bootcmd(text string) (key, value *yaml.Node, err error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) == 0 || doc.Content[0].Tag == "!!null" {
		return nil, nil, err
	}
	top := doc.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, nil, errors.New("it does not consist of lines such as `hostname: kitchen`")
	}
	for pair := range slices.Chunk(top.Content, 2) {
		if pair[0].Value == "bootcmd" {
			key, value = pair[0], pair[1]
		}
	}
	return key, value, nil
}

package display

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/term"
)

// Screen redraws a page in place on a terminal. The cursor moves by screen rows and cannot go above the top, so pages
// are truncated to the terminal's width and height.
type Screen struct {
	Out io.Writer
	// lines is the height of the current page.
	lines int
}

// Draw replaces the previous page. The last page is not truncated, because it is never redrawn.
func (p *Screen) Draw(page string, last bool) error {
	columns, rows := sizeOf(p.Out)
	if !last {
		page = Cut(page, columns, rows)
	}
	_, err := io.WriteString(p.Out, Overwrite(p.lines)+page)
	p.lines = strings.Count(page, "\n")
	return err
}

// Rows returns the maximum height of a page, or 0 if it is unknown.
func (p *Screen) Rows() int {
	_, rows := sizeOf(p.Out)
	return max(rows-1, 0) // the cursor needs a row below the page
}

// sizeOf returns the size of a terminal, or zeros if it is unknown.
func sizeOf(out any) (columns, rows int) {
	f, ok := out.(*os.File)
	if !ok {
		return 0, 0
	}
	columns, rows, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0, 0
	}
	return columns, rows
}

// Cut truncates page to fit a terminal. A size of 0 means no limit.
func Cut(page string, columns, rows int) string {
	lines := strings.Split(strings.TrimSuffix(page, "\n"), "\n")
	if most := rows - 1; rows > 0 && len(lines) > most && most > 1 {
		lines = append(lines[:most-1:most-1], fmt.Sprintf("… and %d more", len(lines)-most+1))
	}
	for i, line := range lines {
		if columns > 0 {
			lines[i] = text.Trim(line, columns)
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

// Overwrite returns the escape sequence that erases the given number of lines above the cursor.
func Overwrite(lines int) string {
	return strings.Repeat(text.CursorUp.Sprint()+text.EraseLine.Sprint(), lines)
}

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

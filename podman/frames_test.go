package podman

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
)

func frameOf(stream byte, text string) []byte {
	n := len(text)
	return append([]byte{stream, 0, 0, 0, byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}, text...)
}

func TestReadFramesSplitsStreamsAndRejectsBadFrames(t *testing.T) {
	var got strings.Builder
	whole := append(append(frameOf(1, "one "), frameOf(2, "two ")...), frameOf(0, "three")...)
	if err := readFrames(bytes.NewReader(whole), func(s Stream, r io.Reader) error {
		b, _ := io.ReadAll(r)
		got.WriteString(string(s) + ":" + string(b))
		return nil
	}); err != nil || got.String() != "stdout:one stderr:two stdout:three" {
		t.Errorf("read %q, %v", &got, err)
	}
	ignore := func(Stream, io.Reader) error { return nil }
	for what, x := range map[string]struct {
		bytes []byte
		want  error
	}{
		"cut in a header":   {whole[:5], errStreamEnded},
		"cut in a frame":    {whole[:10], errStreamEnded},
		"an error":          {frameOf(3, "no"), ErrRejected},
		"an unknown stream": {frameOf(9, "no"), ErrBadAnswer},
	} {
		if err := readFrames(bytes.NewReader(x.bytes), ignore); !errors.Is(err, x.want) {
			t.Errorf("%s: %v, want %v", what, err, x.want)
		}
	}
}

// FuzzLogs: whatever comes, no line is longer than allowed and nothing is lost between the frames.
func FuzzLogs(f *testing.F) {
	f.Add(frameOf(1, "2026-01-02T03:04:05Z hello\n"))
	f.Add(append(frameOf(1, "2026-01-02T03:04:05.123456789+01:00 part"), frameOf(1, "2026-01-02T03:04:05Z  and rest\n")...))
	f.Add(frameOf(2, "no time\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		a := assembler{open: map[Stream]*openLine{}, deliver: func(l LogLine) error {
			if len(l.Text) > MaxLogLine+1 {
				t.Errorf("a line of %d bytes", len(l.Text))
			}
			return nil
		}}
		if readFrames(bytes.NewReader(b), a.readRecord) == nil {
			if err := a.flush(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLogPiecesAreJoinedIntoBoundedLines(t *testing.T) {
	const at = "2026-01-02T03:04:05.5+01:00 "
	var stream []byte
	for _, piece := range []string{"a", "b\n", strings.Repeat("x", MaxLogLine), "\n", strings.Repeat("y", 3*MaxLogLine) + "\n", "", "\n", "end"} {
		stream = append(stream, frameOf(1, at+piece)...)
	}
	var got []LogLine
	a := assembler{open: map[Stream]*openLine{}, deliver: func(l LogLine) error { got = append(got, l); return nil }}
	ok(t, errors.Join(readFrames(bytes.NewReader(stream), a.readRecord), a.flush()))
	var lengths []int
	for _, l := range got {
		lengths = append(lengths, len(l.Text))
		if l.Time.IsZero() || l.Time.Location().String() != "UTC" {
			t.Errorf("a line at %s", l.Time)
		}
	}
	want := []int{2, MaxLogLine, MaxLogLine, MaxLogLine, MaxLogLine, 0, 3}
	if len(lengths) != len(want) {
		t.Fatalf("lines of %v bytes, want %v", lengths, want)
	}
	for i := range want {
		if lengths[i] != want[i] {
			t.Errorf("lines of %v bytes, want %v", lengths, want)
		}
	}
}

// TestSmallRecordsHaveLinearCost: a line that comes a byte at a time, as a program without buffers writes it, costs no
// more for each byte the longer it is.
func TestSmallRecordsHaveLinearCost(t *testing.T) {
	short, long := costOfByte(t, MaxLogLine/16), costOfByte(t, MaxLogLine/2)
	if long > 2*short {
		t.Errorf("%d bytes of memory for each byte of a long line, %d for each of a short one", long, short)
	}
}

// costOfByte is the memory that each byte costs of a line that comes so.
func costOfByte(t *testing.T, size int) uint64 {
	t.Helper()
	stream := append(bytes.Repeat(frameOf(1, "x"), size), frameOf(1, "\n")...)
	var got []LogLine
	a := assembler{open: map[Stream]*openLine{}, deliver: func(l LogLine) error { got = append(got, l); return nil }}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	ok(t, errors.Join(readFrames(bytes.NewReader(stream), a.readRecord), a.flush()))
	runtime.ReadMemStats(&after)
	if len(got) != 1 || len(got[0].Text) != size {
		t.Fatalf("%d lines", len(got))
	}
	return (after.TotalAlloc - before.TotalAlloc) / uint64(size)
}

package lab

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// stepTries bounds the attempts to find a process outside of its clock. On a busy machine
// a thread can wait there for its turn.
const stepTries = 2000

// StepClock sets the wall clock of one process to this machine's time plus ahead; 0 resets it. The monotonic clock and
// other processes are not affected. The process is suspended briefly.
//
// It overwrites clock_gettime in the process's private copy of the vDSO with code that makes the system call and adds
// the offset. It supports only amd64.
func StepClock(pid int, ahead time.Duration) error {
	if runtime.GOARCH != "amd64" {
		return fmt.Errorf("step the clock of process %d: not supported on %s", pid, runtime.GOARCH)
	}
	if err := stepClock(pid, ahead); err != nil {
		return fmt.Errorf("step the clock of process %d: %w", pid, err)
	}
	return nil
}

func stepClock(pid int, ahead time.Duration) (err error) {
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, memory.Close()) }()
	at, size, err := findClock(pid, memory)
	if err != nil {
		return err
	}
	code := clockCode(ahead)
	if uint64(len(code)) > size {
		return fmt.Errorf("clock_gettime is too small to patch: %d bytes", size)
	}
	now := make([]byte, len(code))
	if _, err := memory.ReadAt(now, int64(at)); err != nil {
		return err
	}
	replaced := bytes.HasPrefix(now, code[:offsetAt])
	for range stepTries {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			return err
		}
		busy, err := inside(pid, at, size)
		if err == nil && (!busy || replaced) { // only a number changes in code of ours
			_, err = memory.WriteAt(code, int64(at))
			return errors.Join(err, syscall.Kill(pid, syscall.SIGCONT))
		}
		if err := errors.Join(err, syscall.Kill(pid, syscall.SIGCONT)); err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
	return errors.New("cannot suspend the process outside clock_gettime")
}

// offsetAt is where the seconds lie in clockCode.
const offsetAt = 13

// clockCode is clock_gettime(edi: which clock, rsi: where to).
func clockCode(ahead time.Duration) []byte {
	code := []byte{
		0xb8, 0xe4, 0, 0, 0, // mov eax, 228: clock_gettime
		0x0f, 0x05, // syscall
		0x85, 0xff, // test edi, edi: 0 is the wall clock
		0x75, 0x0d, // jne ret
		0x48, 0xb9, // mov rcx, seconds
	}
	code = binary.LittleEndian.AppendUint64(code, uint64(int64(ahead/time.Second)))
	return append(code,
		0x48, 0x01, 0x0e, // add [rsi], rcx
		0xc3, // ret
	)
}

// findClock returns where in the process the vDSO's clock_gettime lies, and its
// length.
func findClock(pid int, memory *os.File) (at, size uint64, err error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(maps)) {
		var from, to uint64
		if !strings.HasSuffix(strings.TrimSpace(line), "[vdso]") {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err != nil {
			return 0, 0, fmt.Errorf("read %q: %w", line, err)
		}
		image := make([]byte, to-from)
		if _, err := memory.ReadAt(image, int64(from)); err != nil {
			return 0, 0, fmt.Errorf("read the vDSO: %w", err)
		}
		library, err := elf.NewFile(bytes.NewReader(image))
		if err != nil {
			return 0, 0, fmt.Errorf("read the vDSO: %w", err)
		}
		symbols, err := library.DynamicSymbols()
		if err != nil {
			return 0, 0, fmt.Errorf("read the vDSO: %w", err)
		}
		for _, s := range symbols {
			if s.Name == "__vdso_clock_gettime" {
				return from + s.Value, s.Size, nil
			}
		}
	}
	return 0, 0, errors.New("clock_gettime not found in the vDSO")
}

// inside reports whether a thread of a stopped process is in that code, or has
// not stopped yet.
func inside(pid int, at, size uint64) (bool, error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", pid))
	if err != nil {
		return false, err
	}
	for _, path := range threads {
		text, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
			continue // the thread has ended
		}
		if err != nil {
			return false, err
		}
		words := strings.Fields(string(text)) // its last word is the place; of one that runs there is only "running"
		var pc uint64
		if _, err := fmt.Sscanf(words[len(words)-1], "0x%x", &pc); err != nil || pc >= at && pc < at+size {
			return true, nil
		}
	}
	return len(threads) == 0, nil
}

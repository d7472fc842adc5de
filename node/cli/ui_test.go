package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/host/runtest"
)

// A browser from a snap can read only the files in the home directory that are not hidden.
func TestUIOpensAPrivateFileInTheHomeDirectory(t *testing.T) {
	home, bin := t.TempDir(), t.TempDir()
	for _, opener := range []string{"xdg-open", "open"} {
		runtest.OK(t, os.WriteFile(filepath.Join(bin, opener), []byte("#!/bin/sh\necho \"$1\" >\"$0.got\"\n"), 0o755))
	}
	t.Setenv("PATH", bin)
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	runtest.OK(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") })}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	var command sync.WaitGroup
	defer command.Wait()
	defer interrupt()
	command.Go(func() {
		Run(ctx, []string{"piccolo", "--server", "unix://" + socket, "ui"}, Streams{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard},
			Environment{Lookup: func(name string) (string, bool) { return map[string]string{"HOME": home}[name], name == "HOME" }})
	})
	page := ""
	runtest.Eventually(t, "the browser is opened", func() string {
		files, _ := filepath.Glob(filepath.Join(bin, "*.got"))
		for _, file := range files {
			got, _ := os.ReadFile(file)
			page = strings.TrimSpace(string(got))
		}
		if page == "" {
			return "it has no file"
		}
		return ""
	})
	info, err := os.Stat(page)
	runtest.OK(t, err)
	if filepath.Dir(page) != home || strings.HasPrefix(info.Name(), ".") || info.Mode() != 0o600 {
		t.Errorf("the browser got %s with mode %v, want a visible, private file in %s", page, info.Mode(), home)
	}
	redirect, err := os.ReadFile(page)
	runtest.OK(t, err)
	address := regexp.MustCompile(`http://[0-9.:]+`).FindString(string(redirect))
	browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := browser.Get(address + console.SessionPath)
	runtest.OK(t, err)
	res.Body.Close()
	if _, err := os.Stat(page); err == nil {
		t.Errorf("%s still exists after the console has loaded", page)
	}
}

// Only the printed URL gives access to the server.
func TestUIRequiresThePrintedURL(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"cluster": "farm", "user": "anna", "node": r.URL.Path})
	})}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	printed, out := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		defer out.Close()
		ended <- Run(ctx, []string{"piccolo", "--server", "unix://" + socket, "ui", "--no-browser"}, Streams{In: strings.NewReader(""), Out: out, Err: out},
			Environment{Lookup: func(string) (string, bool) { return "", false }})
	}()
	text, url := "", ""
	for lines := bufio.NewScanner(printed); !strings.Contains(text, "Ctrl-C") && lines.Scan(); {
		if text += lines.Text(); strings.HasPrefix(lines.Text(), "  http://127.0.0.1:") {
			url = strings.TrimSpace(lines.Text())
		}
	}
	go func() { _, _ = io.Copy(io.Discard, printed) }()
	if url == "" || !strings.Contains(text, "farm, signed in as anna") {
		t.Fatalf("it prints %q", text)
	}
	browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	bare, key, _ := strings.Cut(url, "ui/#")
	for _, step := range [][2]string{{bare + "api/v1/nodes", "requires the key"}, {url, `"/ui/"`}, {bare + "api/v1/nodes?" + key, `"/api/v1/nodes"`}} {
		res, err := browser.Get(step[0])
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		if res.Body.Close(); !strings.Contains(string(body), step[1]) {
			t.Errorf("%s: %s, want %s", step[0], body, step[1])
		}
	}
	interrupt()
	if code := <-ended; code != 0 {
		t.Errorf("it ends with %d, want 0", code)
	}
}

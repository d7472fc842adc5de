package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload/compose"
)

// maxMemory limits the parser process. It runs in the daemon's service, which is killed as a whole if it uses too much
// memory.
const maxMemory = 48 << 20

// Main is the entry point of the parser process that a Reader starts. The process must exit when Main returns.
func Main(ctx context.Context, in io.Reader, out io.Writer) error {
	debug.SetMemoryLimit(maxMemory * 2 / 3)
	done := make(chan error, 1)
	go func() { done <- answer(ctx, json.NewDecoder(in), out) }()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			metrics.Read(samples)
			if samples[0].Value.Uint64()-samples[1].Value.Uint64() > maxMemory {
				return errors.New("the files need too much memory")
			}
		}
	}
}

func answer(ctx context.Context, from *json.Decoder, out io.Writer) error {
	var q question
	if err := from.Decode(&q); err != nil {
		return fmt.Errorf("read request from the daemon: %w", err)
	}
	var lost error
	o := q.options()
	o.Keep = func(app, service string) (home compose.Home) {
		lost = cmp.Or(lost, json.NewEncoder(out).Encode(message{App: app, Service: service}), from.Decode(&home))
		return home
	}
	o.Past = func(app string) (past compose.Past) {
		lost = cmp.Or(lost, json.NewEncoder(out).Encode(message{App: app}), from.Decode(&past))
		return past
	}
	if q.Original == nil {
		o.Deployed = func(app string) (deployed compose.Deployed) {
			lost = cmp.Or(lost, json.NewEncoder(out).Encode(message{App: app, Deployed: true}), from.Decode(&deployed))
			return deployed
		}
	}
	read, err := compose.Load(ctx, o)
	if err == nil && q.Original != nil {
		read.Text = q.Original.Align(ctx, o, read.App)
	}
	m := message{Result: &read}
	if err = cmp.Or(lost, err, deployable(read)); err != nil {
		forConsole := strings.NewReplacer(
			q.Upload.files()+"/", "",
			q.Upload.files(), "the upload",
			"specify one with -f", "choose the Compose file",
		)
		m = message{Error: forConsole.Replace(err.Error())}
		m.Invalid, _ = errors.AsType[*compose.Error](err)
	}
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	// Map the remaining relative bind mounts to a directory on the node that is specific to the app and stable across
	// deploys.
	home := path.Join(AppsDir, read.App.Name)
	dir := inJSON(o.Dir)
	files := inJSON(q.Upload.files())
	_, err = strings.NewReplacer(
		dir+"/", home+"/",
		dir+`"`, home+`"`,
		files+"/", home+"/.above/",
		files+`"`, home+`/.above"`,
		inJSON(string(q.Upload)), "",
	).WriteString(out, string(text)+"\n")
	return err
}

func inJSON(s string) string {
	quoted, _ := json.Marshal(s) // cannot fail
	return string(quoted[1 : len(quoted)-1])
}

func (q question) options() compose.Options {
	o := compose.Options{Within: string(q.Upload), Dir: q.Upload.files(), ProjectName: q.Name}
	if q.Edited {
		return o
	}
	for _, name := range q.Files {
		o.Files = append(o.Files, filepath.Join(q.Upload.files(), name))
	}
	if len(o.Files) > 0 {
		o.Dir = filepath.Dir(o.Files[0])
	}
	for _, name := range []string{filepath.Join(o.Dir, ".env"), q.Upload.variables()} {
		if info, err := os.Stat(name); err == nil && !info.IsDir() {
			o.EnvFiles = append(o.EnvFiles, name)
		}
	}
	return o
}

// deployable rejects apps that only the command line can deploy.
func deployable(read compose.Result) error {
	switch {
	case read.App.Name == unnamed:
		return errors.New("the app needs a name that contains a letter (a-z) or a digit: " +
			"enter one here, or set name: in the file")
	case len(read.Builds) > 0:
		return fmt.Errorf("service %s needs an image build, which a master cannot do: "+
			"run `piccolo deploy` on your machine, or specify an image", read.Builds[0].Service)
	}
	return nil
}

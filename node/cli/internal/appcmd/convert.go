package appcmd

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload/kube"
)

// ConvertCommand returns `piccolo convert`.
func (a *Commands) ConvertCommand() kit.Command {
	return kit.Command{
		Path:  "convert",
		Args:  "FILE…",
		Usage: "convert Kubernetes manifests to a Compose file",
		Help: "Reads files, directories, or standard input (-), and prints a Compose file for one namespace.\n" +
			"Whatever is dropped or behaves differently is listed on standard error: review it before you deploy.",
		Examples: []string{
			"piccolo convert k8s/ > compose.yaml",
			"helm template iot ./chart | piccolo convert -p iot - > compose.yaml",
			"kubectl kustomize apps/ | piccolo convert --namespace media - > compose.yaml",
		},
		Flags: []ucli.Flag{
			&ucli.StringFlag{
				Name:    "namespace",
				Aliases: []string{"n"},
				Usage:   "convert the objects of `NAMESPACE`, if there are several",
			},
			&ucli.StringFlag{
				Name:        "project-name",
				Aliases:     []string{"p"},
				Usage:       "`NAME` of the app",
				DefaultText: "the namespace",
			},
			&ucli.StringSliceFlag{Name: "skip", Usage: "leave out the object `KIND/NAME`"},
		},
		Local: func(c *ucli.Context) error {
			files, err := a.readManifests(c.Args().Slice())
			if err != nil {
				return api.Invalidf("read manifests: %v", err).
					WithHint("name YAML or JSON files, a directory, or - for standard input")
			}
			r, err := kube.Convert(c.Context, files, kube.Options{
				Namespace: c.String("namespace"),
				Name:      c.String("project-name"),
				Skip:      c.StringSlice("skip"),
			})
			if err != nil {
				return api.Invalidf("%v", err).
					WithHint("change the input, or leave an object out with --skip KIND/NAME")
			}
			return a.Print(r, func(w io.Writer) {
				fmt.Fprint(w, r.Compose)
				for _, note := range r.Notes {
					a.Notef("note: %s", display.Sanitize(note.String()))
				}
				if len(r.Secrets) > 0 {
					a.Notef("Create the secrets before you deploy. These commands copy them from Kubernetes:\n  %s",
						strings.Join(r.Secrets, "\n  "))
				}
			})
		},
	}
}

// readManifests reads the named files, and the manifests below the named directories.
func (a *Commands) readManifests(names []string) (files []kube.File, err error) {
	left := kube.MaxInput
	read := func(name string, r io.Reader) error {
		content, err := io.ReadAll(io.LimitReader(r, int64(left)+1))
		if left -= len(content); left < 0 {
			return fmt.Errorf("the input is larger than %d MiB", kube.MaxInput>>20)
		}
		files = append(files, kube.File{Name: name, Content: content})
		return err
	}
	open := func(path string) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return read(path, f)
	}
	for _, name := range names {
		if name == "-" {
			err = read("standard input", a.Streams.In)
		} else if info, missing := os.Stat(name); missing != nil || !info.IsDir() {
			err = open(name)
		} else {
			err = fs.WalkDir(os.DirFS(name), ".", func(path string, d fs.DirEntry, err error) error {
				switch hidden := path != "." && strings.HasPrefix(filepath.Base(path), "."); {
				case err != nil:
					return err
				case hidden && d.IsDir():
					return fs.SkipDir
				case hidden, d.IsDir(),
					!slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(path))):
					return nil
				}
				return open(filepath.Join(name, path))
			})
		}
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}

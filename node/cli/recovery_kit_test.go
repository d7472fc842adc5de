package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

// kitBench is a client of a cluster that has the target nas, the plain volume shop/files and the protected shop/db.
type kitBench struct {
	*bench
	// requests receives the body of each request to add a target, or to restore or drill.
	requests chan string
	// listFails makes the list of volumes fail.
	listFails *atomic.Bool
}

const nasURL = "sftp://anna@127.0.0.1/srv"

func newKitBench(t *testing.T) kitBench {
	b := kitBench{newBench(t), make(chan string, 1), new(atomic.Bool)}
	mux := http.NewServeMux()
	answer := func(route string, value any) {
		mux.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
			if route == volume.List.Route && b.listFails.Load() {
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			response := value
			if body, _ := io.ReadAll(r.Body); r.Method != http.MethodGet { // all three are long operations
				b.requests <- string(body)
				response = map[string]any{"result": value}
			}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(response)
		})
	}
	answer(volumebackup.AddTarget.Route, volumebackup.Target{Name: "nas", URL: nasURL, HostKey: "SHA256:abc"})
	answer(volumebackup.ListStatus.Route, []volumebackup.Status{{Name: "shop/files", App: "shop"}, {Name: "shop/db", App: "shop"}})
	answer(volume.List.Route, []volume.VolumeCopy{{KeptVolume: workload.KeptVolume{App: "shop", Volume: "db"}, Disk: &disk.DiskInfo{}}})
	answer(volume.Restore.Route, []volume.Restored{})
	answer(volume.Drill.Route, []any{})
	b.serveWith(mux)
	b.in = "hunter2\n"
	return b
}

// sent returns the body of the last command's request, or "" if it has made none.
func (b kitBench) sent() string {
	select {
	case body := <-b.requests:
		return body
	default:
		return ""
	}
}

const addNAS = "backup target add nas " + nasURL + " --credentials -"

func (b kitBench) kitFile(name string) string {
	return filepath.Join(b.dir, ".config", "piccolo", name)
}

func TestAddingATargetWritesAKit(t *testing.T) {
	b := newKitBench(t)
	b.expect(addNAS, 0, "no recovery kit was written: this machine does not have the cluster's recovery key.\n"+
		"To write it, add --replace and repeat the command with --key FILE.", "")
	if b.sent() == "" {
		t.Error("the target was not added without a kit")
	}

	other, err := farmKey()
	if err != nil {
		t.Fatal(err)
	}
	otherFile := b.write(".config/piccolo/recovery-farm.key", string(other.Encode()))
	keyFile := b.write("my.key", string(b.daemon.key.Encode()))
	b.expect(addNAS+" --key "+otherFile, 2, "", "is not the cluster's current recovery key")
	b.expect(addNAS+" --key "+keyFile+" --kit "+otherFile, 4, "", "refusing to overwrite")
	if body := b.sent(); body != "" {
		t.Errorf("a refused command has sent %s", body)
	}

	file := b.kitFile("recovery-kit-farm-nas.txt")
	b.expect(addNAS+" --key "+keyFile, 0, "Recovery kit saved as "+file, "")
	if body := b.sent(); strings.Contains(body, "AGE-SECRET-KEY") {
		t.Errorf("the request has the recovery key: %s", body)
	}
	b.in = "changed\n"
	b.expect(addNAS+" --replace -o json", 0, `"kit_file": "`+file, "") // the key comes from the first kit
	k, err := recoverykit.Read(file)
	if err != nil || k.Key.Recipient() != b.daemon.key.Recipient() || k.Config.Password != "changed" || k.HostKey != "SHA256:abc" {
		t.Errorf("got %+v, %v, want the cluster's key, the new password and the host key", k, err)
	}

	b.expect("backup key --replace "+filepath.Join(b.dir, "new.key"), 0, "", "The new recovery kit for target nas is")
	renewed, err := recoverykit.Read(b.kitFile("recovery-kit-farm-nas-2.txt"))
	if err != nil || <-b.daemon.last != "key "+renewed.Key.Recipient()+" true" || renewed.Config.Password != "changed" {
		t.Errorf("got %+v, %v, want a kit with the new key", renewed, err)
	}
}

func TestKitIsNotLeftOnANode(t *testing.T) {
	b := newKitBench(t)
	b.write("data/node.json", "{}")
	b.write("data/recovery.key", string(b.daemon.key.Encode()))
	b.expect(addNAS, 0, "this machine is a node, and a kit must not stay on one", "")
	b.sent()
	b.expect("backup key --replace "+filepath.Join(b.dir, "new.key"), 0, "", "")
	if saved, _ := os.ReadDir(b.kitFile("")); len(saved) > 0 {
		t.Errorf("got %v in the node's home directory, want nothing", saved)
	}
	b.expect(addNAS+" --kit "+filepath.Join(b.dir, "stick.txt"), 0, "Recovery kit saved as", "")
}

func TestSavedKeyIsSentOnlyForBackups(t *testing.T) {
	b := newKitBench(t)
	b.write(".config/piccolo/recovery-farm.key", string(b.daemon.key.Encode()))
	b.expect(addNAS, 0, "Recovery kit saved", "")
	b.sent()
	kit := b.kitFile("recovery-kit-farm-nas.txt")
	for line, want := range map[string]bool{
		"backup drill":         true,
		"volume restore --all": true,
		"volume restore shop/files -y --at yesterday":           true,
		"volume restore shop -y --at yesterday":                 true,
		"volume restore shop/db -y":                             true,
		"volume restore shop/db -y --at yesterday --from nas":   true,
		"volume restore shop/db -y --at yesterday --key " + kit: true,
		"volume restore shop/db -y --at yesterday":              false,
		"volume restore shop/db -y --snapshot before":           false,
		"volume restore shop/db-3f2a9c1e -y":                    false,
	} {
		b.expect(line, 0, "", "")
		body := b.sent()
		if got := strings.Contains(body, b.daemon.key.Recipient()); got != want || strings.Contains(body, "hunter2") {
			t.Errorf("%s: sent %s, want the key: %t, and never the target's password", line, body, want)
		}
	}
}

func TestRestoreDoesNotGuessWhatToReplace(t *testing.T) {
	b := newKitBench(t)
	b.write(".config/piccolo/recovery-farm.key", string(b.daemon.key.Encode()))
	b.listFails.Store(true)
	for doubt, line := range map[string]string{
		"an empty path":              "volume restore shop/files -y --path=",
		"whether there is a history": "volume restore shop/db -y --at yesterday",
	} {
		code := b.do(t.Context(), strings.Fields(line)...)
		if restored := b.sent() != ""; code == 0 || restored {
			t.Errorf("%s: got exit code %d and a restore: %t, want an error", doubt, code, restored)
		}
	}
}

func TestSavedKeyIsSentOnlyToItsOwnCluster(t *testing.T) {
	b := newKitBench(t) // its daemon always names the public key of farm
	b.write(".config/piccolo/recovery-farm.key", string(b.daemon.key.Encode()))
	for name, c := range map[string]struct {
		login, child string
		sent         bool
	}{
		"farm":            {login: farmFingerprint, sent: true},
		"another cluster": {login: strings.Repeat("5", len(farmFingerprint))},
		"a child of farm": {login: farmFingerprint, child: "barn"},
	} {
		token, _, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: c.login, Now: time.Now()})
		if err != nil {
			t.Fatal(err)
		}
		session := b.app(io.Discard).Session
		session.Settings = map[string]string{"cluster": c.child, "data-dir": b.env["PICCOLO_DATA_DIR"]}
		conn, err := session.DialServer("https://127.0.0.1", token.Reveal()) // it does not connect
		if err != nil {
			t.Fatal(err)
		}
		ctx := op.WithTerminal(t.Context(), adapter.TerminalOf(session, nil, conn))
		key, err := volumebackup.KeyFor(ctx, b.client(), "")
		if sent := key != ""; err != nil || sent != c.sent {
			t.Errorf("%s gets the key: %t, %v, want %t", name, sent, err, c.sent)
		}
	}
}

func TestRestoreExplainsWhatIsNoKit(t *testing.T) {
	b := newBench(t)
	keyFile := b.write("my.key", string(b.daemon.key.Encode()))
	b.expect("restore", 2, "", "KIT is missing")
	b.expect("restore shop/pgdata", 2, "", "to restore a single volume, run `piccolo volume restore`")
	b.expect("restore "+keyFile, 2, "", "without a kit, run `piccolo backup restore")
}

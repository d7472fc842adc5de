//go:build lab && long

package system

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// rolloutTime is the deadline for a rule to act and for the rollout to end.
const rolloutTime = 2 * time.Minute

// revisionIs waits until an app has a revision and a state.
func (c *cluster) revisionIs(app string, revision int, state workload.AppState) {
	c.t.Helper()
	c.Eventually(rolloutTime, fmt.Sprintf("revision %d of %s is %s", revision, app, state), func() error {
		var st workload.AppStatus
		out := c.Board(1).Do("piccolo", "app", "show", app, "-o", "json")
		if err := json.Unmarshal([]byte(out.Out), &st); err != nil || st.Revision != revision || st.State != state {
			rules := c.Board(1).Do("piccolo", "rule", "ls", app, "-o", "json").Out
			return fmt.Errorf("revision %d is %s: %s %s\n%s", st.Revision, st.State, st.Reason, out.Err, rules)
		}
		return nil
	})
}

func (c *cluster) noAlert(kind string) {
	c.t.Helper()
	c.Eventually(ready, kind+" is resolved", func() error {
		if out := c.Board(1).Do("piccolo", "alert", "ls"); out.Code != 0 || strings.Contains(out.Out, kind) {
			return fmt.Errorf("%s%s", out.Out, out.Err)
		}
		return nil
	})
}

func (c *cluster) logEventsOnFailure() {
	if c.t.Failed() {
		c.t.Log(c.Board(1).Do("sh", "-c", "piccolo alert ls; piccolo events | tail -40").Out)
	}
}

const registryConfig = `version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: /srv/registry}}
http: {addr: ":5000"}
`

const followingShop = `name: %s
services:
  web:
    image: %s
    stop_grace_period: 1s
    healthcheck: {test: [CMD, /app, check, "http://127.0.0.1:8080/healthz"], interval: 1s, retries: 2}
    x-piccolo: {rules: [%s]}
`

// TestImageUpdates follows a tag in Debian's docker-registry, on three masters with systemd.
func TestImageUpdates(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 3, lab.Options{Base: "trixie", DataMB: 4096})
	c, master, masters := &cluster{Lab: l, t: t}, l.Board(1), slices.Clone(l.Boards())
	server := l.Add(lab.Options{Base: "host"})
	server.WriteFile("/root/registry.yml", registryConfig)
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	server.Load()
	host := server.Address() + ":5000"
	image := host + "/web:stable"
	push := func(lines string) {
		server.WriteFile("/root/Containerfile", "FROM localhost/web:1\n"+lines+"\n")
		server.Exec("sh", "-ec", "mkdir -p /root/empty; podman build -q --format docker -t next -f /root/Containerfile /root/empty; "+
			"podman push -q --tls-verify=false next "+image)
	}
	requests := func(method string) int { return strings.Count(server.Console(), method+" /v2/web/manifests/stable") }
	push("ENV VERSION=1")
	for _, b := range masters {
		b.Do("systemctl", "is-system-running", "--wait")
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	}
	master.Exec("piccolo", "init")
	for _, b := range masters[1:] {
		b.Exec(strings.Fields(master.Exec("piccolo", "token", "create"))[:5]...)
	}
	c.states(ready, isReady, masters...)
	c.promoted(masters...)
	defer c.logEventsOnFailure()
	file := fmt.Sprintf(followingShop, "shop", image, "{every: 15m, do: update}") +
		"    volumes: [data:/data]\nvolumes: {data: {x-piccolo: {copies: 1}}}\n"
	c.deploy(file, ok("revision 1"))
	c.deploy(fmt.Sprintf(followingShop, "blog", image, "{do: check}"), ok("revision 1"))
	c.shows(master, "volume ls", `\bprotected`)

	c.chapter("an unchanged tag costs no manifest download", func(c *cluster) {
		gets, heads := requests("GET"), requests("HEAD")
		c.piccolo(master, ok("no new image"), "rule run shop/web")
		c.piccolo(master, ok("no new image"), "rule run blog/web")
		if gets, heads = requests("GET")-gets, requests("HEAD")-heads; gets != 0 || heads < 2 {
			c.t.Errorf("the registry received %d GET and %d HEAD requests", gets, heads)
		}
	})
	c.chapter("check only announces", func(c *cluster) {
		push("ENV VERSION=2")
		c.piccolo(master, ok("has had a new image"), "rule run blog/web")
		c.shows(master, "alert ls", "blog/web.*UpdateAvailable")
		c.revisionIs("blog", 1, workload.AppRunning)
	})
	c.chapter("a good push is adopted after a snapshot", func(c *cluster) {
		c.piccolo(master, ok("revision 2: update web"), "rule run shop/web")
		c.revisionIs("shop", 2, workload.AppRunning)
		c.shows(master, "volume show shop/data", `update-\d`)
		c.deploy(file, ok("up to date: revision 2"))
		c.deploy(fmt.Sprintf(followingShop, "blog", image, "{do: check}"), ok("revision 2"))
		c.noAlert("UpdateAvailable")
	})
	c.chapter("a bad push is rolled back once", func(c *cluster) {
		push(`CMD ["worker", "-exit-after", "100ms", "-exit-code", "3"]`)
		c.piccolo(master, ok("revision 3: update web"), "rule run shop/web")
		c.revisionIs("shop", 3, workload.AppRolledBack)
		c.piccolo(master, ok("no new image"), "rule run shop/web")
		c.revisionIs("shop", 3, workload.AppRolledBack)
		c.shows(master, "alert ls", "revision 3 was rolled back")
		c.deploy(fmt.Sprintf(followingShop, "blog", image, "{do: check}"), ok("up to date: revision 2"))
	})
	c.chapter("killing the leader gives one revision", func(c *cluster) {
		push("ENV VERSION=4")
		leader := c.leader()
		leader.Do("sh", "-c", "piccolo rule run shop/web & sleep 0.1; systemctl kill -s KILL --kill-whom=main piccolo; wait")
		c.revisionIs("shop", 4, workload.AppRunning) // a new leader runs a rule with `every` at once
		c.shows(master, "rule run shop/web", "no new image")
		history := c.piccolo(master, ok(), "app history shop").Out
		if c.t.Log(history); len(regexp.MustCompile(`update web to`).FindAllString(history, -1)) != 3 {
			c.t.Error("want three updates in all")
		}
	})
}

// serveGit starts cgit behind nginx, with HTTPS and a password, for the empty repository /srv/git/ops. The board trusts
// the certificate. /files/ serves /srv/files.
const serveGit = `
git init -q -b main /srv/git/ops
mkdir -p /srv/git/ops/shop /srv/files
cd /srv
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=git -addext "subjectAltName=IP:$1" \
  -keyout git.key -out /etc/ssl/certs/lab-git.pem
echo 'ci:{PLAIN}s3cret' >passwords
printf 'snapshots=tar.gz\nvirtual-root=/\nrepo.url=ops\nrepo.path=/srv/git/ops/.git\n' >cgitrc
cat >nginx.conf <<'END'
user root;
events {}
http {
  access_log /srv/access.log;
  server {
    listen 8443 ssl;
    ssl_certificate /etc/ssl/certs/lab-git.pem;
    ssl_certificate_key /srv/git.key;
    auth_basic git;
    auth_basic_user_file /srv/passwords;
    location /files/ { root /srv; }
    location / {
      include /etc/nginx/fastcgi_params;
      fastcgi_param SCRIPT_FILENAME /usr/lib/cgit/cgit.cgi;
      fastcgi_param CGIT_CONFIG /srv/cgitrc;
      fastcgi_param PATH_INFO $uri;
      fastcgi_pass unix:/run/fcgiwrap.sock;
    }
  }
}
END
`

const gitShop = `services:
  web:
    image: localhost/web:1
    stop_grace_period: 1s
    volumes: ["./web.conf:/web.conf:ro"]
`

// TestDeployFromGit follows a repository that cgit serves behind nginx.
func TestDeployFromGit(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 1, lab.Options{})
	b := l.Board(1)
	b.Exec("sh", "-ec", serveGit, "sh", b.Address())
	b.Spawn("fcgiwrap", "-s", "unix:/run/fcgiwrap.sock")
	b.Spawn("nginx", "-c", "/srv/nginx.conf", "-g", "daemon off;")
	c := start(t, l, 1)
	defer c.logEventsOnFailure()
	b.Load()
	git := func(command string) string {
		return strings.TrimSpace(b.Exec("sh", "-ec", "cd /srv/git/ops; "+command))
	}
	commit := func(path, content string) string {
		b.WriteFile("/srv/git/ops/"+path, content)
		return git("git add -A; git -c user.name=ci -c user.email=ci@example.org commit -qm change; git rev-parse --short=12 HEAD")
	}
	from := "deploy -p shop --path shop --every 10s --from https://" + b.Address() + ":8443"
	const snapshot = "/ops/snapshot/ops-main.tar.gz"
	commit("shop/web.conf", "1")
	commit("shop/compose.yaml", gitShop)
	c.expectWith(b, "ci:s3cret\n", ok(), "piccolo", "secret", "create", "git-token", "-")
	c.piccolo(b, fails(2, "status 401"), from+snapshot)
	from = strings.Replace(from, "--from", "--secret git-token --from", 1)
	c.piccolo(b, ok("App shop is running: revision 1"), from+snapshot)
	c.t.Log(c.piccolo(b, ok("sync", "ops-main"), "rule ls").Out)

	c.chapter("a commit is deployed", func(c *cluster) {
		id := commit("shop/web.conf", "2")
		c.revisionIs("shop", 2, workload.AppRunning)
		c.t.Log(c.piccolo(b, ok("rule shop/sync.*commit "+id), "app history shop").Out)
		c.t.Log(c.piccolo(b, ok("deploy from", "rule shop/sync"), "audit ls").Out)
	})
	good := c.settled(1)
	unchanged := func(c *cluster) {
		c.t.Helper()
		c.revisionIs("shop", 2, workload.AppRunning)
		c.same(good, c.settled(1))
	}
	c.chapter("an unrelated commit restarts nothing", func(c *cluster) {
		commit("README", "text")
		commit("shop/compose.yaml", "# a comment\n"+gitShop)
		c.piccolo(b, ok(), "rule run shop/sync")
		unchanged(c)
	})
	for _, bad := range [][2]string{{"    ports: [\n", `compose\.yaml:\d`}, {"    privileged: true\n", "privileged"}} {
		c.chapter("a bad commit changes nothing", func(c *cluster) {
			commit("shop/compose.yaml", gitShop+bad[0])
			c.shows(b, "alert ls", bad[1]+".*RuleFailed")
			commit("shop/compose.yaml", gitShop)
			c.noAlert("RuleFailed")
			unchanged(c)
		})
	}
	c.chapter("a cut archive changes nothing", func(c *cluster) {
		const publish = "git archive --prefix=ops/ main | gzip | head -c %s >/srv/next; mv /srv/next /srv/files/ops.tgz"
		git(fmt.Sprintf(publish, "1M"))
		c.piccolo(b, ok("revision 2"), from+"/files/ops.tgz")
		c.Eventually(ready, "nginx answers that the archive is unchanged", func() error {
			_, err := b.TryExec(c.t.Context(), "grep", `ops.tgz HTTP/1.1" 304`, "/srv/access.log")
			return err
		})
		commit("shop/web.conf", "3")
		git(fmt.Sprintf(publish, "-4"))
		c.shows(b, "alert ls", "incomplete.*RuleFailed")
		unchanged(c)
	})
	c.chapter("a deploy from a file ends the following", func(c *cluster) {
		const deploy = "deploy -f /srv/git/ops/shop/compose.yaml"
		c.piccolo(b, fails(4, "undoes the change to web.conf by rule shop/sync"), deploy)
		c.piccolo(b, ok("no longer", "revision 3"), deploy+" --yes")
		c.noAlert("RuleFailed")
		c.piccolo(b, ok(), "secret rm git-token")
	})
}

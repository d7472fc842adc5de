//go:build lab && long

package console

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/auth"
)

// TestConsoleWorksOnSubAndLaptop: the page is live at a sub's address, and behind `piccolo ui` without a sign-in.
func TestConsoleWorksOnSubAndLaptop(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 2)
	token := c.key(auth.Rights{Role: auth.RoleAdmin})
	atSub := c.browser()
	atSub.url = c.urls[1]
	atSub.signIn(token)

	printed, err := os.Create(filepath.Join(t.TempDir(), "printed"))
	c.must(err)
	defer printed.Close()
	ui := exec.CommandContext(t.Context(), "nsenter", "--net="+c.switchNamespace(), "--", cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"), "ui", "--no-browser", "--server", c.urls[0])
	ui.Env, ui.Stdout, ui.Stderr = []string{"HOME=" + t.TempDir(), "PICCOLO_TOKEN=" + token}, printed, printed
	c.must(ui.Start())
	t.Cleanup(func() { _ = ui.Wait() }) // it is killed
	var address []string
	c.eventually("piccolo ui prints its address", func() error {
		text, err := os.ReadFile(printed.Name())
		if address = regexp.MustCompile(`(http://127\.0\.0\.1:\d+)/\S+`).FindStringSubmatch(string(text)); address == nil {
			return fmt.Errorf("it prints %q (%v)", text, err)
		}
		return nil
	})
	laptop := c.browser()
	laptop.url = address[1]
	laptop.do(chromedp.Navigate(address[0]))
	laptop.waitText("Overview", "board2")
	if hash := eval[string](laptop, "location.hash"); hash != "#/" {
		t.Errorf("the address keeps %q", hash)
	}

	c.deploy(shop)
	for _, b := range []*browser{atSub, laptop} {
		b.waitText("shop")
	}
}

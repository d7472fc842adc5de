package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"
)

const (
	// buildBigImage builds localhost/big:1 from $1 bytes of the board's own programs and libraries, in four layers.
	buildBigImage = `mkdir -p ` + scratchDir + `; cd ` + scratchDir + `; cp /usr/bin/busybox .
printf 'FROM scratch\nCOPY busybox /\nCMD ["/busybox", "sleep", "86400"]\n' >Dockerfile
find /usr -xdev -type f -printf '%s %p\n' | sort -k2 |
	awk -v all="$1" 'sum + $1 < all { sum += $1; print substr($0, length($1) + 2) >("list" int(4 * sum / all)) }'
for list in list?; do tar -cf $list.tar -T $list 2>/dev/null; echo "ADD $list.tar /" >>Dockerfile; done
DOCKER_BUILDKIT=0 docker build -q -t localhost/big:1 .; rm list*; sync -f .`
	bigApp = `{name: big, services: {idle: {image: "localhost/big:1", stop_signal: SIGKILL, deploy: {mode: global}}}}`
)

// measureImagePush brings an image from a laptop's Docker to three nodes. Docker's copies go through a pipe instead of
// SSH, and are synced, as Piccolo's are.
func measureImagePush(ctx context.Context, s *session, c *cluster) error {
	v := volumes{c}
	nodes, laptop := c.boards[:3], c.boards[3]
	for _, b := range c.boards {
		if err := v.shell(ctx, b.Name, "systemctl start docker"); err != nil {
			return err
		}
	}
	megabytes := s.opts.photosMB / 5
	if err := c.lab.Do(ctx, "exec", laptop.Name, "--", "sh", "-ec", buildBigImage, "-", fmt.Sprint(megabytes*1e6)); err != nil {
		return err
	}
	if err := v.logIn(ctx, laptop); err != nil {
		return err
	}

	const copyImage = `"$1" --lab "$2" exec "$3" -- docker save localhost/big:1 |
		"$1" --lab "$2" exec "$4" -- sh -c 'docker load && sync -f /var/lib/docker'`
	began := time.Now()
	for _, b := range nodes {
		command := exec.CommandContext(ctx, "sh", "-ec", copyImage, "-", c.lab.Path, c.lab.Name, laptop.Name, b.Name)
		if out, err := command.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot copy the image with Docker: %w: %s", err, out)
		}
	}
	theirs := time.Since(began).Seconds()

	const push = "piccolo image push --from docker localhost/big:1"
	var times []float64
	for _, command := range []string{push, "echo '" + bigApp + "' | piccolo deploy -f -", push} {
		seconds, err := v.seconds(ctx, laptop, command)
		if err != nil {
			return err
		}
		times = append(times, seconds)
	}
	label := fmt.Sprintf("image of %d MB: ", megabytes)
	v.add(label+"push and deploy until three nodes run it", "s", atMost(theirs/2, fmt.Sprintf("≤ %.2f s", theirs/2)),
		times[0]+times[1], "the push: %.2f s; docker save and load on each: %.2f s", times[0], theirs)
	v.add(label+"a repeated push", "s", atMost(1, "≤ 1 s"), times[2], "")
	return nil
}

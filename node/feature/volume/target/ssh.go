package target

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/cpu"

	"piccolo.io/piccolo/topology"
)

func sshConfig(c Config, u *url.URL) (*ssh.ClientConfig, error) {
	config := &ssh.ClientConfig{User: u.User.Username()}
	if config.User == "" {
		return nil, topology.Invalidf("the target has no user name: use sftp://USER@HOST/PATH")
	}
	if c.PrivateKey != "" {
		key, err := ssh.ParsePrivateKey([]byte(c.PrivateKey))
		if _, locked := errors.AsType[*ssh.PassphraseMissingError](err); locked {
			return nil, topology.Invalidf("invalid private key (%w): "+
				"create one without a passphrase with `ssh-keygen -N ''`", err)
		} else if err != nil {
			return nil, topology.Invalidf("invalid private key (%w): "+
				"copy the whole file, including its BEGIN and END lines", err)
		}
		config.Auth = append(config.Auth, ssh.PublicKeys(key))
	}
	if c.Password != "" {
		config.Auth = append(config.Auth, ssh.Password(c.Password), typePassword(c.Password))
	}
	if config.Auth == nil {
		return nil, topology.Invalidf("an sftp:// target needs a private key or a password")
	}
	config.Ciphers = ciphers(cpu.X86.HasAES || cpu.ARM64.HasAES)
	return config, nil
}

// typePassword answers the prompt of a server that takes passwords only by keyboard-interactive authentication.
func typePassword(password string) ssh.KeyboardInteractiveChallenge {
	typed := false
	return func(_, _ string, questions []string, echo []bool) ([]string, error) {
		switch {
		case len(questions) == 0:
			return nil, nil
		case typed || len(questions) > 1 || echo[0]:
			return nil, fmt.Errorf("the server asks for more than a password (%.80q): use a private key",
				questions[len(questions)-1])
		}
		typed = true
		return []string{password}, nil
	}
}

// ciphers returns the default ciphers. ChaCha20 comes first where AES would run in software, as on a Raspberry Pi 4.
func ciphers(fastAES bool) []string {
	var c ssh.Config
	c.SetDefaults()
	if i := slices.Index(c.Ciphers, ssh.CipherChaCha20Poly1305); i > 0 && !fastAES {
		return slices.Concat(c.Ciphers[i:i+1], c.Ciphers[:i], c.Ciphers[i+1:])
	}
	return c.Ciphers
}

// connect opens an SSH connection, which ends with ctx.
func connect(ctx context.Context, u *url.URL, config *ssh.ClientConfig) (*ssh.Client, error) {
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22"))
	raw, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })
	conn, channels, requests, err := ssh.NewClientConn(newBatchedConn(raw), address, config)
	if err != nil {
		return nil, fmt.Errorf("cannot log in to %s: %w", address, err)
	}
	return ssh.NewClient(conn, channels, requests), nil
}

// HostKey returns the first key of an SFTP server that accept approves, for Config.HostKey, or "" if there is none. It
// sends no credentials.
func HostKey(ctx context.Context, c Config, accept func(line, fingerprint string) bool) (string, error) {
	if err := c.Validate(); err != nil {
		return "", err
	}
	u, err := url.Parse(c.URL)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A server presents one key per connection, so each attempt omits the types already seen.
	algorithms := []string{
		ssh.KeyAlgoED25519,
		ssh.KeyAlgoECDSA256,
		ssh.KeyAlgoECDSA384,
		ssh.KeyAlgoECDSA521,
		ssh.KeyAlgoRSASHA512,
		ssh.KeyAlgoRSASHA256,
	}
	for first := true; len(algorithms) > 0; first = false {
		presented := make(chan ssh.PublicKey, 1)
		_, err = connect(ctx, u, &ssh.ClientConfig{
			HostKeyAlgorithms: algorithms,
			HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
				presented <- key
				return errors.ErrUnsupported // ends the handshake
			},
		})
		if _, noMore := errors.AsType[*ssh.AlgorithmNegotiationError](err); noMore && !first {
			break
		} else if len(presented) == 0 {
			return "", err
		}
		key := <-presented
		if line := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))); accept(line, ssh.FingerprintSHA256(key)) {
			return line, nil
		}
		i := slices.Index(algorithms, key.Type())
		if i < 0 { // RSA, which is last
			break
		}
		algorithms = algorithms[i+1:]
	}
	return "", nil
}

// requireHostKey makes config accept only the host key in line.
func requireHostKey(config *ssh.ClientConfig, line string) error {
	want, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
	if err != nil {
		return topology.Invalidf("invalid host key: must be a line such as that in /etc/ssh/ssh_host_ed25519_key.pub")
	}
	config.HostKeyAlgorithms = []string{want.Type()}
	if want.Type() == ssh.KeyAlgoRSA {
		config.HostKeyAlgorithms = []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	}
	config.HostKeyCallback = func(_ string, _ net.Addr, got ssh.PublicKey) error {
		if bytes.Equal(got.Marshal(), want.Marshal()) {
			return nil
		}
		return fmt.Errorf("the server's host key is %s instead of %s: "+
			"if the server was reinstalled, add the target again",
			ssh.FingerprintSHA256(got), ssh.FingerprintSHA256(want))
	}
	return nil
}

package volumebackup

import (
	"context"
	"fmt"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
)

type addFlags struct {
	Name string `arg:""`
	URL  string `arg:""`
	Access
	Node    string `help:"{NODE} that has the directory"`
	Replace bool   `help:"change an existing target"`
	Key     string `help:"{FILE} with the recovery key for the kit" unset:"the key saved on this machine"`
	Kit     string `help:"write the recovery kit to {FILE}" unset:"in ~/.config/piccolo"`
}

// addOutput is the output of `piccolo backup target add -o json`.
type addOutput struct {
	Target
	// KitFile is the recovery kit, if one was written.
	KitFile string `json:"kit_file,omitempty"`
}

// runAdd adds a target and writes its recovery kit. Only now does a client have the credentials: the masters never
// return them.
func runAdd(ctx context.Context, c op.Doer, f addFlags) (op.Output, error) {
	config, err := f.Config(f.URL, op.TerminalOf(ctx).In)
	if err != nil {
		return op.Output{}, err
	}
	kit := recoverykit.Kit{Target: f.Name, Config: config}
	noKit := f.prepareKit(ctx, c, &kit)
	askedForKit := f.Key != "" || f.Kit != ""
	if noKit != nil && askedForKit {
		return op.Output{}, noKit
	}

	t, err := AddTarget.Call(ctx, c, TargetRequest{
		Name:    f.Name,
		Config:  config,
		Node:    f.Node,
		HostKey: f.HostKey,
		Replace: f.Replace,
	})
	if err != nil {
		return op.Output{}, err
	}
	page := []string{
		fmt.Sprintf("Backup target %s added. To back up a volume, give it `x-piccolo: {backup: %[1]s}`.", t.Name),
	}
	if t.HostKey != "" {
		page = append(page, "Only this host key will be accepted from the server: "+t.HostKey)
	}
	if t.Warning != "" {
		page = append(page, "Warning: "+t.Warning+".")
	}

	kit.Node = t.Node
	kit.HostKey = t.HostKey
	var file string
	if noKit == nil {
		file, noKit = f.writeKit(ctx, kit)
	}
	out := op.Output{Value: addOutput{t, file}}
	if noKit == nil {
		out.Page = append(page, "Recovery kit saved as "+file+".",
			"Copy it to two safe places, away from the boards. With it, `piccolo restore` brings everything back.")
		return out, nil
	}
	e := api.Classify(noKit)
	out.Page = append(page, "Warning: no recovery kit was written: "+e.Message+".",
		"To write it, add --replace and "+e.Hint+".")
	if askedForKit {
		out.Exit = 1
	}
	return out, nil
}

// prepareKit gives the kit its key, and checks that it has a safe place.
func (f addFlags) prepareKit(ctx context.Context, c op.Doer, kit *recoverykit.Kit) (err error) {
	recipient := currentRecipient(ctx, c)
	var found bool
	if f.Key == "" {
		kit.Key, found = savedKey(ctx, recipient)
	} else if kit.Key, err = recoverykit.ReadKey(f.Key); err != nil {
		return err
	}

	onNode := op.TerminalOf(ctx).NodeKeyFile != ""
	switch {
	case onNode && f.Kit == "":
		return api.Invalidf("this machine is a node, and a kit must not stay on one").
			WithHint("repeat the command on your laptop with --key FILE, or here with --kit FILE on a USB stick")
	case f.Key == "" && !found:
		return api.Invalidf("this machine does not have the cluster's recovery key").
			WithHint("repeat the command with --key FILE. The key is in ~/.config/piccolo where `piccolo install` ran, " +
				"or in /var/lib/piccolo where `piccolo init` did. If it is lost, run `piccolo backup key --replace FILE`")
	case recipient == "":
		return api.Unavailablef("cannot check %s, because the cluster does not name its recovery key", f.Key).
			WithHint("run `piccolo backup ls` to see why")
	case kit.Key.Recipient() != recipient:
		return api.Invalidf("%s is not the cluster's current recovery key", f.Key).
			WithHint("use the file with the public key %s", recipient)
	case f.Kit != "":
		return kit.CheckFile(f.Kit)
	}
	return nil
}

// writeKit writes the kit, and returns its path.
func (f addFlags) writeKit(ctx context.Context, kit recoverykit.Kit) (file string, err error) {
	if file = f.Kit; file != "" {
		err = kit.Write(file)
	} else {
		file, err = recoverykit.Keyring(op.TerminalOf(ctx).ConfigDir).SaveKit(kit)
	}
	if err != nil {
		return "", api.Invalidf("%s", api.Classify(err).Message).WithHint("repeat the command with --kit FILE")
	}
	return file, nil
}

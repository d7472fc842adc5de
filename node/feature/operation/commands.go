package operation

import (
	"context"
	"fmt"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "operation", Usage: "follow and cancel long operations",
		Help: "The masters store each restore, move, import, node replacement and manual run of a rule. " +
			"It continues if its command loses the connection or the leader changes, and it happens only once.",
	}, {
		Path: "operation ls", Usage: "list the running and the latest operations",
		Action: op.Table(List, "No operations found.",
			[]string{"ID", "OPERATION", "USER", "STARTED", "STATE", "DETAIL"},
			func(o Operation) []any { return []any{o.ID, o.Summary, o.User, o.StartedAt, o.State, o.detail()} }),
	}, {
		Path: "operation watch", Args: "ID", Usage: "show an operation's progress until it ends",
		Help:     "The command fails if the operation has failed or was canceled. Use -o json for its result.",
		Examples: []string{"piccolo operation watch k3v7q2m5xw4d"},
		Action:   op.Custom(runWatch),
	}, {
		Path: "operation cancel", Args: "ID", Usage: "cancel an operation",
		Help: "The services start again on the data that they had, and a job or a rule's command is stopped. " +
			"An operation cannot be canceled once it has begun to replace data, to remove a node or to change an app.",
		Examples: []string{"piccolo operation cancel k3v7q2m5xw4d"},
		Action:   op.Custom(runCancel),
	}}
}

// detail returns the current step of an operation, or why it has failed.
func (o Operation) detail() string {
	switch {
	case o.Problem != nil:
		return fmt.Sprintf("%.100s", o.Problem.Detail)
	case o.Progress == nil:
		return ""
	case o.Progress.Done > 0:
		return fmt.Sprintf("%s: %s", o.Progress.Text, op.Bytes(o.Progress.Done))
	}
	return o.Progress.Text
}

func runWatch(ctx context.Context, c op.Doer, id string) (op.Output, error) {
	o, err := Follow(ctx, c, id)
	if err != nil {
		return op.Output{}, err
	}
	return op.Output{Value: o, Text: fmt.Sprintf("Operation %s is done: %s.", o.ID, o.Summary)}, o.Err()
}

func runCancel(ctx context.Context, c op.Doer, id string) (op.Output, error) {
	if _, err := Cancel.Call(ctx, c, id); err != nil {
		return op.Output{}, err
	}
	o, err := Follow(ctx, c, id)
	if err == nil && o.State == Done {
		err = api.Conflictf("operation %s has finished before it could be canceled: %s", o.ID, o.Summary)
	} else if err == nil && o.State == Failed {
		err = o.Err()
	}
	return op.Output{Value: op.Outcome{Done: Canceled}, Text: fmt.Sprintf("Operation %s canceled.", id)}, err
}

package clusters

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// policyPath is the URL path at which a child accepts the policy.
	policyPath = "/policy"
	// policyKey is the key of the only policy record. policyName identifies its deliveries, and is no valid app name.
	policyKey, policyName = "policy", "(policy)"
)

// Policy holds the alert rules and settings that a parent gives to its children.
type Policy struct {
	// Rules are evaluated in each child, under the name parent/NAME.
	Rules  []alerting.Rule `json:"rules,omitempty"`
	Config PolicySettings  `json:"config,omitzero"`
}

// PolicySettings are the settings of a cluster that a policy may change. Omitted ones stay as they are.
type PolicySettings struct {
	LogLevel          string             `json:"log_level,omitempty"`
	HeartbeatInterval *topology.Duration `json:"heartbeat_interval,omitempty"`
	Rebalance         string             `json:"rebalance,omitempty"`
	// Reboot turns scheduled reboots off if it is an empty object.
	Reboot *topology.RebootSchedule `json:"reboot,omitempty"`
}

func (s PolicySettings) over(c topology.Config) topology.Config {
	c.LogLevel = cmp.Or(s.LogLevel, c.LogLevel)
	c.Rebalance = cmp.Or(s.Rebalance, c.Rebalance)
	c.HeartbeatInterval = *cmp.Or(s.HeartbeatInterval, &c.HeartbeatInterval)
	c.Reboot = *cmp.Or(s.Reboot, &c.Reboot)
	return c
}

func (p Policy) validate() error {
	c := p.Config.over(topology.DefaultConfig())
	_, err := rule.ForReboots(c.Reboot)
	if err = cmp.Or(c.Validate(), err); err != nil {
		return api.Invalidf("config: %w", err)
	}
	return alerting.Config{Rules: p.Rules}.Validate(nil) // only channels use secrets
}

// PolicyRequest is a policy and the children that it is for.
type PolicyRequest struct {
	Policy Policy `json:"policy"`
	// Selector holds the labels that a child must have. An empty selector matches all children.
	Selector map[string]string `json:"selector,omitempty"`
}

func (r PolicyRequest) selects(name string, labels map[string]string) bool {
	return workload.ClusterApp{Selector: r.Selector}.For(name, labels)
}

// PolicyStatus is the policy and its state in the children that it is for.
type PolicyStatus struct {
	Policy   Policy            `json:"policy"`
	Selector map[string]string `json:"selector,omitempty"`
	Clusters []PolicyState     `json:"clusters"`
}

// PolicyState is the state of the policy in one child.
type PolicyState struct {
	Cluster string `json:"cluster"`
	// Current reports whether the child has applied the latest policy. If not, Reason may explain why.
	Current bool   `json:"current"`
	Reason  string `json:"reason,omitempty"`
}

// policyRecord is the policy as the parent stores and sends it. Removed is set for a child that no longer matches.
type policyRecord struct {
	PolicyRequest
	Revision workload.ClusterRevision `json:"revision"`
	By       string                   `json:"by"`
	Removed  bool                     `json:"removed,omitempty"`
}

// GetPolicy returns the policy for child clusters, which is empty until one is applied.
var GetPolicy = op.Op[op.None, PolicyStatus]{
	ID: "getClusterPolicy", Route: "GET /api/v1/cluster-policy", Summary: "show the policy for child clusters",
	Needs: auth.AlertingRead, ServedBy: op.Leader,
}

// PutPolicy replaces the policy for child clusters. A disconnected child applies it when it reconnects.
var PutPolicy = op.Op[PolicyRequest, PolicyStatus]{
	ID: "putClusterPolicy", Route: "PUT /api/v1/cluster-policy", Summary: "replace the policy for child clusters",
	Needs: auth.TopologyWrite, ServedBy: op.Leader,
	Audit: func(r PolicyRequest) (string, string) {
		return "apply cluster policy", workload.SelectorText(r.Selector)
	},
}

func (m *manager) getPolicy(context.Context, auth.Principal, op.None) (PolicyStatus, error) {
	r, ok := m.policy.Get(policyKey)
	p := r.Value
	out := PolicyStatus{Policy: p.Policy, Selector: p.Selector, Clusters: []PolicyState{}}
	for _, c := range m.childStates() {
		if !ok || !p.selects(c.Name, c.Labels) {
			continue
		}
		st := PolicyState{Cluster: c.Name, Current: c.Summary.ParentPolicy == p.Revision}
		switch {
		case st.Current:
		case m.lostSince(p.Revision, c.ID) || c.Summary.ParentPolicy.After(p.Revision):
			st.Reason = "the parent cluster was restored: apply the policy again"
		case !c.Connected:
			st.Reason = "the cluster is not connected: it receives the policy when it reconnects"
		default:
			st.Reason = m.attempt(c.ID, policyName).refusal
		}
		out.Clusters = append(out.Clusters, st)
	}
	return out, nil
}

func (m *manager) putPolicy(ctx context.Context, p auth.Principal, r PolicyRequest) (PolicyStatus, error) {
	if err := cmp.Or(r.Policy.validate(), m.checkSelector(r.Selector)); err != nil {
		return PolicyStatus{}, err
	}
	err := loop.Retry(func() error {
		have, _ := m.policy.Get(policyKey)
		next := policyRecord{PolicyRequest: r, Revision: m.nextRevision(have.Value.Revision), By: userOf(p)}
		return records.Commit(ctx, m.policy.Put(policyKey, have.Revision, next))
	}, store.ErrConflict, store.ErrExists)
	if err != nil {
		return PolicyStatus{}, err
	}
	return m.getPolicy(ctx, p, op.None{})
}

// duePolicy returns the delivery of the policy or of its removal, if a child needs one.
func (m *manager) duePolicy(c workload.ChildCluster, s *session) []delivery {
	r, ok := m.policy.Get(policyKey)
	p := r.Value
	has := c.Summary.ParentPolicy
	switch wanted := p.selects(c.Name, c.Labels); {
	case !ok || m.lostSince(p.Revision, c.ID) || has.After(p.Revision):
		return nil
	case wanted && has == p.Revision, !wanted && has == workload.ClusterRevision{}:
		return nil
	case !wanted:
		p.Policy = Policy{}
		p.Removed = true
	}
	v := version{revision: p.Revision, removed: p.Removed}
	return []delivery{{name: policyName, version: v, state: c.Summary.Version, send: func(ctx context.Context) error {
		_, err := childAPI{session: s, user: p.By}.Do(ctx, http.MethodPut, policyPath, p, nil)
		return err
	}}}
}

// applyPolicy changes this cluster's settings, and then stores the rules with the revision. The parent repeats an
// interrupted delivery.
func (m *manager) applyPolicy(ctx context.Context, p policyRecord) error {
	switch r, ok := m.parent.Get(parentKey); {
	case !ok:
		return errors.New("this cluster has no parent")
	case r.Value.Policy.After(p.Revision):
		return errors.New("this cluster has a newer revision")
	}
	if err := p.Policy.validate(); err != nil {
		return err
	}
	by := auth.Parent(p.By)
	t := m.h.Topology()
	if next := p.Policy.Config.over(t.Config); next != t.Config {
		t.Config = next
		t.MasterNodes = nil
		t.SubNodes = nil
		if _, err := api.PutTopology.Run(ctx, m.h.Router, by, api.TopologyChange{Topology: t}); err != nil {
			return err
		}
	}
	operation := "apply policy"
	if p.Removed {
		operation = "remove policy"
		p.Revision = workload.ClusterRevision{}
	}
	ctx = m.h.Audited(ctx, auth.AuditEntry{
		Principal: by.String(),
		User:      by.User(),
		Action:    auth.TopologyWrite.String(),
		Operation: operation,
		Resource:  t.ParentCluster,
	})
	_, err := m.parent.Update(ctx, records.Writer{}, parentKey, func(r *parent) error {
		r.Policy = p.Revision
		r.Rules = p.Policy.Rules
		return nil
	})
	return err
}

// inheritedRules returns the alert rules of the parent's policy. Their names cannot collide with this cluster's own.
func (m *manager) inheritedRules() []alerting.Rule {
	p, _ := m.parent.Get(parentKey)
	rules := slices.Clone(p.Value.Rules)
	for i := range rules {
		rules[i].Name = "parent/" + rules[i].Name
	}
	return rules
}

// checkSelector rejects a selector that matches no child, which is probably a typo.
func (m *manager) checkSelector(selector map[string]string) error {
	if err := topology.ValidateLabels(selector); err != nil {
		return api.Invalidf("selector: %w", err)
	}
	isSelected := func(c child) bool { return PolicyRequest{Selector: selector}.selects(c.Name, c.Labels) }
	if !slices.ContainsFunc(m.children.Values(), isSelected) {
		return api.Invalidf("no child cluster matches %s: run `piccolo cluster ls` to list their labels",
			workload.SelectorText(selector))
	}
	return nil
}

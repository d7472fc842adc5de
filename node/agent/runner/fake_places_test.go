package runner

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"piccolo.io/piccolo/podman"
)

func (e *engine) EnsureNetwork(ctx context.Context, n podman.Network) (podman.Network, error) {
	err := e.call(ctx, "network", n.Name)
	defer e.mu.Unlock()
	if found, there := e.networks[n.Name]; there && err == nil {
		return found, nil
	}
	for _, o := range e.networks {
		if err == nil && overlap(subnetsOf(o), subnetsOf(n)) {
			return n, fmt.Errorf("%w: subnet %s is already used", podman.ErrRejected, subnetsOf(n))
		}
	}
	if err == nil {
		e.networks[n.Name] = n
	}
	return n, err
}

func (e *engine) Networks(ctx context.Context) ([]podman.Network, error) {
	err := e.call(ctx, "networks", "")
	defer e.mu.Unlock()
	return slices.Collect(maps.Values(e.networks)), err
}

func (e *engine) RemoveNetwork(ctx context.Context, name string) error {
	err := e.call(ctx, "remove-network", name)
	defer e.mu.Unlock()
	for _, b := range e.boxes {
		if slices.ContainsFunc(b.spec.Networks, func(n podman.NetworkUse) bool { return n.Name == name }) {
			return podman.ErrInUse
		}
	}
	if err == nil {
		delete(e.networks, name)
	}
	return err
}

func (e *engine) EnsureVolume(ctx context.Context, v podman.Volume) (podman.Volume, error) {
	err := e.call(ctx, "volume", v.Name)
	defer e.mu.Unlock()
	if found, there := e.volumes[v.Name]; there && err == nil {
		return found, nil
	}
	if err == nil {
		e.volumes[v.Name] = v
	}
	return v, err
}

func (e *engine) Volumes(ctx context.Context) ([]podman.Volume, error) {
	err := e.call(ctx, "volumes", "")
	defer e.mu.Unlock()
	return slices.Collect(maps.Values(e.volumes)), err
}

func (e *engine) RemoveVolume(ctx context.Context, name string) error {
	err := e.call(ctx, "remove-volume", name)
	defer e.mu.Unlock()
	for _, b := range e.boxes {
		if slices.Contains(b.Volumes, name) {
			return podman.ErrInUse
		}
	}
	if err == nil {
		delete(e.volumes, name)
	}
	return err
}

func (e *engine) Init(ctx context.Context, id string) error {
	err := e.call(ctx, "init", e.named(id).Name)
	e.mu.Unlock()
	return err
}

func (e *engine) Route(ctx context.Context, id string, _ podman.Routes) error {
	err := e.call(ctx, "route", e.named(id).Name)
	e.mu.Unlock()
	return err
}

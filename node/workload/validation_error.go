package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// PartKind is the kind of an app's part.
type PartKind string

// The parts that a ValidationError can be about.
const (
	PartApp     PartKind = "app"
	PartService PartKind = "service"
	PartVolume  PartKind = "volume"
	PartNetwork PartKind = "network"
	// PartData is for the errors that App.ProtectionProblems also returns.
	PartData PartKind = "data"
)

// Causes of a ValidationError that concern several parts of an app.
var (
	// ErrUndefined means that a field names a service, volume or network that the app lacks.
	ErrUndefined = errors.New("undefined")
	// ErrDefinedTwice means that two services have the same name.
	ErrDefinedTwice = errors.New("is defined twice")
)

// ValidationError is one problem of an app, with its location.
type ValidationError struct {
	Kind PartKind
	// Name is the name of the part. It is empty for PartApp.
	Name string
	// Path leads from the part to the invalid value. Its first element, if any, is a field of the part.
	Path []string
	Err  error
}

// Error returns "KIND NAME: FIELD: problem".
func (e *ValidationError) Error() string {
	part := string(e.Kind)
	if e.Kind != PartApp {
		part += fmt.Sprintf(" %.200s", e.Name)
	}
	return part + ": " + e.Below(0)
}

// Below describes the problem without the part and the first depth elements of Path.
func (e *ValidationError) Below(depth int) string {
	return strings.Join(append(slices.Clone(e.Path[depth:]), e.Err.Error()), ": ")
}

func (e *ValidationError) Unwrap() error { return e.Err }

// findings collects validation errors at a location.
type findings struct {
	kind PartKind
	name string
	path []string
	all  *[]error
}

// of moves to a part of the app.
func (f findings) of(kind PartKind, name string) findings {
	return findings{kind: kind, name: name, all: f.all}
}

// at descends into a field.
func (f findings) at(field string) findings {
	f.path = append(slices.Clip(f.path), field)
	return f
}

func (f findings) add(format string, args ...any) { f.check(fmt.Errorf(format, args...)) }

// check adds err unless it is nil.
func (f findings) check(err error) {
	if err != nil {
		*f.all = append(*f.all, &ValidationError{Kind: f.kind, Name: f.name, Path: f.path, Err: err})
	}
}

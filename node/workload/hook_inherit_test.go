package workload

import (
	"reflect"
	"testing"
)

// notInheritedByHooks lists the fields of ContainerSpec that a pre_start hook does not take from its service, and why.
// The other hooks run in the service's own container.
var notInheritedByHooks = map[string]string{
	"Command":      "a hook has its own command",
	"Entrypoint":   "a hook has its own command",
	"Init":         "it concerns the service's process",
	"TTY":          "it concerns the service's process",
	"StdinOpen":    "it concerns the service's process",
	"StopSignal":   "it concerns the service's process",
	"Labels":       "they describe the service's container",
	"Annotations":  "they describe the service's container",
	"Logging":      "it configures the log of the service's container",
	"PullPolicy":   "a hook's image is pulled with the service's",
	"Platform":     "a hook's image is pulled with the service's",
	"Templates":    "placeholders are expanded before a hook's spec is derived",
	"Ports":        "a hook receives no traffic",
	"Expose":       "a hook receives no traffic",
	"Health":       "a hook is judged by its exit code",
	"Live":         "a hook is judged by its exit code",
	"Ready":        "a hook is judged by its exit code",
	"Reservations": "it applies to the whole instance",
	"Restart":      "it applies to the whole instance",
	"StopAfter":    "it applies to the whole instance",
	"Turn":         "it applies to the whole instance",
	"PreStart":     "a hook has no hooks",
	"PostStart":    "a hook has no hooks",
	"PreStop":      "a hook has no hooks",
}

func TestHooksInheritEveryFieldUnlessListed(t *testing.T) {
	specType := reflect.TypeFor[ContainerSpec]()
	for field := range specType.Fields() {
		service := ContainerSpec{PreStart: []Hook{{}}}
		ofService := reflect.ValueOf(&service).Elem().FieldByName(field.Name)
		setNonZero(t, ofService)
		ofHook := reflect.ValueOf(service.Step(1)).FieldByName(field.Name)

		inherited := reflect.DeepEqual(ofHook.Interface(), ofService.Interface())
		reason, listed := notInheritedByHooks[field.Name]
		if !inherited && !listed {
			t.Errorf("hooks do not inherit %s: copy it in ContainerSpec.Step, or add it to notInheritedByHooks", field.Name)
		}
		if inherited && listed {
			t.Errorf("hooks inherit %s, but notInheritedByHooks says that %s", field.Name, reason)
		}
	}
	for name := range notInheritedByHooks {
		if _, ok := specType.FieldByName(name); !ok {
			t.Errorf("notInheritedByHooks lists %s, which is not a field of ContainerSpec", name)
		}
	}
}

// setNonZero gives v a value other than its zero value. A slice or map gets one zero element.
func setNonZero(t *testing.T, v reflect.Value) {
	t.Helper()
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.String:
		v.SetString("x")
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.Zero(v.Type().Key()), reflect.Zero(v.Type().Elem()))
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			setNonZero(t, field)
		}
	default:
		t.Fatalf("setNonZero has no case for %s", v.Type())
	}
}

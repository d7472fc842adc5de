package workload_test

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// fillAll gives every field below v a value that is not zero.
func fillAll(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		if _, ok := v.Interface().(time.Time); ok {
			v.Set(reflect.ValueOf(time.Unix(1, 0).UTC()))
			return
		}
		for _, field := range v.Fields() {
			fillAll(field)
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillAll(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillAll(v.Index(0))
	case reflect.Map:
		value := reflect.New(v.Type().Elem()).Elem()
		fillAll(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("x"), value)
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// zeroFields lists the paths of those below v.
func zeroFields(v reflect.Value, path string) (out []string) {
	if v.IsZero() {
		return []string{path}
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			out = append(out, zeroFields(v.Field(i), path+"."+v.Type().Field(i).Name)...)
		}
	case reflect.Pointer:
		return zeroFields(v.Elem(), path)
	case reflect.Slice:
		return zeroFields(v.Index(0), path)
	case reflect.Map:
		return zeroFields(v.MapIndex(v.MapKeys()[0]), path)
	}
	return out
}

// TestWithoutAssignedClearsTheMastersFields lists the fields that only the masters set. A new one belongs here.
func TestWithoutAssignedClearsTheMastersFields(t *testing.T) {
	var app workload.App
	fillAll(reflect.ValueOf(&app).Elem())
	want := []string{
		".By", ".CreatedAt", ".Failed", ".FileVersions", ".Networks.Number", ".Networks.OfApp", ".Original", ".Parent",
		".Project", ".ProjectID", ".Reason", ".ReasonCode", ".Revision",
		".Services.ImageChoice",
		".Services.Spec.Configs.Version", ".Services.Spec.Networks.Cluster", ".Services.Spec.Secrets.Version", ".Services.Spec.Turn",
		".Services.Web.Access.Version", ".Services.Web.Certificate", ".Services.Web.Challenge", ".Services.Web.Trusted",
	}
	if got := slices.Sorted(slices.Values(zeroFields(reflect.ValueOf(app.WithoutAssigned()), ""))); !slices.Equal(got, want) {
		t.Errorf("cleared:\n%q, want\n%q", got, want)
	}
	if app.Networks["x"].Number == 0 {
		t.Error("the original was changed")
	}
	if n := app.Instance(app.Services[0]).Networks["x"].Number; n != 0 {
		t.Errorf("an instance has the number %d that an older master stored with the app", n)
	}
}

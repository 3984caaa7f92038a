package envtest

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// ValidateNamesFields checks that the error from Validate names the invalid field. Starting from a
// valid configuration, it invalidates one field at a time: signed integers become −1, and other
// values become zero. free lists the fields that have no invalid value.
func ValidateNamesFields[C interface{ Validate() error }](t testing.TB, valid C, free ...string) {
	t.Helper()
	if err := valid.Validate(); err != nil {
		t.Fatalf("valid configuration: %v", err)
	}
	kind := reflect.TypeFor[C]()
	for i := range kind.NumField() {
		name := kind.Field(i).Name
		if slices.Contains(free, name) {
			continue
		}
		bad := valid
		f := reflect.ValueOf(&bad).Elem().Field(i)
		if f.CanInt() {
			f.SetInt(-1)
		} else {
			f.SetZero()
		}
		err := bad.Validate()
		if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s = %v: %v", name, f, err)
		}
	}
}

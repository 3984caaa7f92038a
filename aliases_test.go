package tapestry_test

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry"
)

// go doc shows nothing of a type from an internal package, so the comment of its alias must.
func TestAliasesListTheirFieldsAndMethods(t *testing.T) {
	types := map[string]reflect.Type{
		"ID": reflect.TypeFor[tapestry.ID](), "Member": reflect.TypeFor[tapestry.Member](), "Roster": reflect.TypeFor[tapestry.Roster](),
		"Invitation": reflect.TypeFor[tapestry.Invitation](), "Condition": reflect.TypeFor[tapestry.Condition](),
		"RelayLimitError": reflect.TypeFor[tapestry.RelayLimitError](), "Resolver": reflect.TypeFor[tapestry.Resolver](),
	}
	alias := regexp.MustCompile(`((?://\t.*\n)*)type ([A-Z]\w*) = \w+\.`)
	files, _ := filepath.Glob("*.go") // The pattern is valid.
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range alias.FindAllStringSubmatch(string(source), -1) {
			var listed []string
			for line := range strings.Lines(m[1]) {
				listed = append(listed, strings.Join(strings.Fields(strings.Split(line, "//")[1]), " "))
			}
			if types[m[2]] == nil {
				t.Fatalf("add the alias %s to this test", m[2])
			}
			if want := membersOf(types[m[2]]); !slices.Equal(listed, want) {
				t.Errorf("%s lists %q, want %q", m[2], listed, want)
			}
			delete(types, m[2])
		}
	}
	if len(types) > 0 {
		t.Errorf("not found: %v", types)
	}
}

// membersOf returns the exported fields and methods of a type, as a program would write them.
func membersOf(typ reflect.Type) (all []string) {
	public := strings.NewReplacer("idspace.", "", "access.", "", "health.", "", "uint8", "byte", "func", "")
	for i := 0; typ.Kind() == reflect.Struct && i < typ.NumField(); i++ {
		if f := typ.Field(i); f.IsExported() {
			all = append(all, f.Name+" "+public.Replace(f.Type.String()))
		}
	}
	if typ.Kind() == reflect.Interface {
		for m := range typ.Methods() {
			all = append(all, m.Name+public.Replace(m.Type.String()))
		}
	}
	for m, bound := range reflect.New(typ).Methods() {
		all = append(all, m.Name+public.Replace(bound.Type().String()))
	}
	return all
}

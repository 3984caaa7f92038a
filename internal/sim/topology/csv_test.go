package topology_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// savedForms returns text in various encodings and with various line endings, by name.
func savedForms(t *testing.T, text string) map[string]string {
	t.Helper()
	all := map[string]string{
		"plain": text, "mark": "\uFEFF" + text, "windows": strings.ReplaceAll(text, "\n", "\r\n"), "old mac": strings.ReplaceAll(text, "\n", "\r"),
		"trailing spaces": strings.ReplaceAll(text, "\n", " \t\n"), "no last line end": strings.TrimSuffix(text, "\n"),
	}
	for name, e := range map[string]encoding.Encoding{
		"utf-16":     unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		"utf-16 big": unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		encoded, err := e.NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		all[name] = encoded
	}
	return all
}

// formatTable parses a table with the columns name, a_s and b_s, and formats its rows and the first
// error.
func formatTable(text string) string {
	table, err := topology.ParseTable("t.csv", strings.NewReader(text), "name", "a_s", "b_s")
	if err != nil {
		return err.Error()
	}
	var b strings.Builder
	for row, err := range table.Rows() {
		if err != nil {
			return b.String() + err.Error()
		}
		a, err := row.Number(1, -1e9, 1e9)
		if err != nil {
			return b.String() + err.Error()
		}
		c, err := row.Number(2, -1e9, 1e9)
		if err != nil {
			return b.String() + err.Error()
		}
		fmt.Fprintf(&b, "%d %s %g %g\n", row.Line, row.Cells[0], a, c)
	}
	return b.String()
}

func TestParseTableFormats(t *testing.T) {
	const want = "2 x 1.5 -2\n3 y 1234.25 0.125\n"
	for name, text := range map[string]string{
		"plain":            "name,a_s,b_s\nx,1.5,-2\ny,1234.25,0.125\n",
		"other order":      "b_s,extra,name,a_s\n-2,,x,1.5\n0.125,,y,1234.25\n",
		"capitals, units":  "Name,A (s),B [S]\nx,1.5,-2\ny,1234.25,0.125\n",
		"semicolons":       "name;a_s;b_s\nx;1,5;-2\ny;1234,25;0,125\n",
		"thousands":        "name;a_s;b_s\nx;1,5;-2\ny;1.234,25;0,125\n",
		"thousands, comma": "name,a_s,b_s\nx,1.5,-2\ny,\"1,234.25\",0.125\n",
		"spaces between":   "name;a_s;b_s\nx;1,5;−2\ny;1 234,25;0,125\n",
		"tabs":             "name\ta_s\tb_s\nx\t1.5\t-2\ny\t1234.25\t0.125\n",
		"pipes":            "name|a_s|b_s\nx|1.5|-2\ny|1234.25|0.125\n",
		"aligned":          "name  a_s      b_s\nx     1.5      -2\ny     1234.25  0.125\n",
		"quotes":           "\"name\",\"a_s\",\"b_s\"\n\"x\",\"1.5\",\"-2\"\n\"y\",\"1234.25\",\"0.125\"\n",
		"quoted lines":     "\"name,a_s,b_s\"\n\"x,1.5,-2\"\n\"y,1234.25,0.125\"\n",
		"empty cells":      "name,a_s,b_s,,\nx,1.5,-2,,\ny,1234.25,0.125,,\n,,,,\n,,,,\n",
		"exponents":        "name,a_s,b_s\nx,1.5e+00,-2E0\ny,1.23425e3,1.25e-1\n",
		"header repeated":  "name,a_s,b_s\nx,1.5,-2\ny,1234.25,0.125\nname,a_s,b_s\n",
		"index":            ",name,a_s,b_s\n0,x,1.5,-2\n1,y,1234.25,0.125\n",
	} {
		for how, text := range savedForms(t, text) {
			if how == "trailing spaces" && name == "aligned" {
				continue
			}
			if got := formatTable(text); got != want {
				t.Errorf("%s, %s: %q, want %q", name, how, got, want)
			}
		}
	}
	for name, text := range map[string]string{
		"title":         "Measured in 2007, by us\nname,a_s,b_s\nx,1.5,-2\n",
		"title, cells":  "Measured;;\nname;a_s;b_s\nx;1,5;-2\n",
		"separator":     "sep=;\nname;a_s;b_s\nx;1,5;-2\n",
		"comment":       "# Measured\nname,a_s,b_s\nx,1.5,-2\n",
		"comment, code": "# f\xFCr \"alle\nname,a_s,b_s\nx,1.5,-2\n",
	} {
		if got := formatTable(text); got != "3 x 1.5 -2\n" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestParseTableRejectsAmbiguousInput(t *testing.T) {
	for text, want := range map[string]string{
		"name;a_s;b_s\nx;1.234;5\n":             "t.csv:2: field 2 is \"1.234\", which can be a whole number",
		"name;a_s;b_s\nx;1.25;5\ny;1,25;5\n":    "t.csv:3: \"1,25\" has the decimal mark ','",
		"name,a_s,a_s,b_s\nx,1,1,1\n":           "t.csv:1: two columns are named \"a_s\", want one",
		"name,a_s\nx,1\n":                       "t.csv:1: header is \"name,a_s\", want \"name,a_s,b_s\"",
		"name,a_s,b_s\nx,1\n":                   "t.csv:2: 2 fields, want name,a_s,b_s",
		"name,a_s,b_s\nx,,1\n":                  "t.csv:2: field 2 is \"\", want a number",
		"name,a_s,b_s\nx,0x10,1\n":              "t.csv:2: field 2 is \"0x10\", want a number",
		"name,a_s,b_s\nx,1,1\n\"y,1,1\nz,1,1\n": "t.csv:",
		"```csv\nname,a_s,b_s\nx,1,1\n```\n":    "t.csv:1: the line is a Markdown code fence",
		"name,a_s,b_s\nx\x00,1,1\n":             "t.csv:2: the text has a zero byte",
		"PK\x03\x04":                            "t.csv:1: this is a spreadsheet, want CSV",
	} {
		if got := formatTable(text); !strings.Contains(got, want) {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func FuzzTable(f *testing.F) {
	f.Add([]byte("name;a\nx;1,5\n"), "name", "a")
	f.Add([]byte("0,1\n1,0\n"), "", "")
	f.Fuzz(func(t *testing.T, b []byte, one, two string) {
		columns := []string{one, two}
		if one == "" {
			columns = nil
		}
		table, err := topology.ParseTable("t.csv", bytes.NewReader(b), columns...)
		if err != nil {
			return
		}
		for row, err := range table.Rows() {
			if err != nil {
				return
			}
			for i := range row.Cells {
				if v, err := row.Number(i, 0, 10); err == nil && (v < 0 || v > 10) {
					t.Errorf("%q is %g", row.Cells[i], v)
				}
			}
		}
	})
}

package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// JSON decodes a single JSON value in any text encoding that this package supports. A duplicate key
// in an object is an error, because one of its values would be lost silently. If strict is true,
// unknown keys are errors too.
func JSON(r io.Reader, into any, strict bool) error {
	return decodeUTF8(newByteReader(r), into, strict)
}

func decodeUTF8(r io.Reader, into any, strict bool) error {
	text, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return ErrZeroByte
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if strict {
		d.DisallowUnknownFields()
	}
	if err := d.Decode(into); err != nil {
		return err
	}
	if len(bytes.TrimSpace(text[d.InputOffset():])) > 0 {
		return errors.New("unexpected data after the JSON value")
	}
	return checkDuplicateKeys(json.NewDecoder(bytes.NewReader(text)))
}

// checkDuplicateKeys returns an error if any object in the decoder's next value has a duplicate
// key. Keys are compared case-insensitively, as in encoding/json.
func checkDuplicateKeys(d *json.Decoder) error {
	start, err := d.Token()
	if err != nil {
		return err
	}
	open, nested := start.(json.Delim)
	if !nested {
		return nil
	}
	names := map[string]bool{}
	for d.More() {
		if open == '{' {
			token, err := d.Token()
			if err != nil {
				return err
			}
			name, _ := token.(string)
			if names[strings.ToLower(name)] {
				return fmt.Errorf("duplicate key %q", name)
			}
			names[strings.ToLower(name)] = true
		}
		if err := checkDuplicateKeys(d); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

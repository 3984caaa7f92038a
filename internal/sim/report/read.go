package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// maxFile is the size limit of a file of reports, in bytes.
const maxFile = 256 << 20

// ReadFile reads a JSON file that holds one report or an array of reports.
func ReadFile(name string) (all []Report, err error) {
	data, err := input.ReadBytes(name, maxFile)
	if failed := new(fs.PathError); errors.As(err, &failed) {
		return nil, failed.Err // the caller adds the file name
	} else if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("[")) {
		err = json.Unmarshal(data, &all)
	} else {
		all = make([]Report, 1)
		err = json.Unmarshal(data, &all[0])
	}
	if err != nil {
		return nil, fmt.Errorf("not a report: %w", err)
	}
	for i := range all {
		if all[i].Protocol == "" {
			return nil, errors.New("not a report: the protocol is missing")
		}
	}
	if len(all) == 0 {
		return nil, errors.New("empty list of reports")
	}
	return all, nil
}

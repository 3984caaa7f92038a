package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
	"go.yaml.in/yaml/v3"
)

// startPod starts a daemon with the environment from deploy/kubernetes.yaml. Each pod gets its own
// loopback IP address, and the name of the bootstrap service is replaced by the first pod's
// address. Files in the work directory stand for the keys of the Secret.
func startPod(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: pod tapestry-NUMBER")
	}
	number := strings.TrimPrefix(args[0], "tapestry-")
	network := fmt.Sprintf("127.%d.%d.", 1+os.Getpid()/250%250, 1+os.Getpid()%250)
	settings, err := podSettings(ts.MkAbs("."))
	ts.Check(err)
	for name, value := range settings {
		if strings.HasPrefix(value, ":") {
			value = network + "1" + number + value
		}
		ts.Setenv(name, strings.NewReplacer("tapestry-nodes", network+"10", "/etc/tapestry", ts.MkAbs(".")).Replace(value))
		defer ts.Setenv(name, "")
	}
	startDaemon(ts, false, args)
}

// podSettings returns the environment variables of the StatefulSet's container.
func podSettings(secretDir string) (map[string]string, error) {
	manifest, err := os.ReadFile("../../deploy/kubernetes.yaml")
	if err != nil {
		return nil, err
	}
	for d := yaml.NewDecoder(bytes.NewReader(manifest)); ; {
		var part struct {
			Kind string
			Spec struct {
				Template struct {
					Spec struct {
						Containers []struct {
							Env []podVariable
						}
					}
				}
			}
		}
		if err := d.Decode(&part); errors.Is(err, io.EOF) {
			return nil, errors.New("deploy/kubernetes.yaml has no StatefulSet")
		} else if err != nil {
			return nil, err
		}
		if part.Kind != "StatefulSet" {
			continue
		}
		all := map[string]string{}
		for _, e := range part.Spec.Template.Spec.Containers[0].Env {
			if all[e.Name], err = e.resolve(secretDir); err != nil {
				return nil, err
			}
		}
		return all, nil
	}
}

// A podVariable is an environment variable of a container.
type podVariable struct {
	Name, Value string
	From        struct {
		Secret struct {
			Key      string
			Optional bool
		} `yaml:"secretKeyRef"`
	} `yaml:"valueFrom"`
}

func (v podVariable) resolve(secretDir string) (string, error) {
	if v.From.Secret.Key == "" {
		return v.Value, nil
	}
	value, err := os.ReadFile(filepath.Join(secretDir, v.From.Secret.Key))
	if v.From.Secret.Optional && errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return string(value), err
}

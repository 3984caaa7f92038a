package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
	"go.yaml.in/yaml/v3"
)

// startPod starts a daemon with the environment from deploy/kubernetes.yaml. Each pod gets its own
// loopback IP address, and the name of the bootstrap service is replaced by the first pod's
// address.
func startPod(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: pod tapestry-NUMBER")
	}
	number := strings.TrimPrefix(args[0], "tapestry-")
	network := fmt.Sprintf("127.%d.%d.", 1+os.Getpid()/250%250, 1+os.Getpid()%250)
	token := ts.MkAbs("token")
	settings, err := podSettings()
	ts.Check(err)
	for name, value := range settings {
		if strings.HasPrefix(value, ":") {
			value = network + "1" + number + value
		}
		ts.Setenv(name, strings.NewReplacer("tapestry-nodes", network+"10", "/etc/tapestry/token", token).Replace(value))
		defer ts.Setenv(name, "")
	}
	startDaemon(ts, false, args)
}

// podSettings returns the environment variables of the StatefulSet's container.
func podSettings() (map[string]string, error) {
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
							Env []struct{ Name, Value string }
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
			all[e.Name] = e.Value
		}
		return all, nil
	}
}

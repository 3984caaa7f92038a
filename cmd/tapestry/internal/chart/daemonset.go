package chart

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// serviceAccountDir is where Kubernetes mounts a pod's credentials.
const serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// requestTimeout bounds one request to the API server.
const requestTimeout = 10 * time.Second

// API is a client of the Kubernetes API server. One GET request does not justify client-go.
type API struct {
	client     *http.Client
	url, token string
}

// inCluster returns a client that uses the pod's service account.
func inCluster() (*API, error) {
	token, tokenErr := os.ReadFile(filepath.Join(serviceAccountDir, "token"))
	ca, caErr := os.ReadFile(filepath.Join(serviceAccountDir, "ca.crt"))
	if err := errors.Join(tokenErr, caErr); err != nil {
		return nil, fmt.Errorf("not in a pod with a service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &API{
		client: &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
		url:    "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")),
		token:  string(token),
	}, nil
}

// WaitForDaemonSet waits until all pods of a DaemonSet are ready. It retries all errors, because a
// new role takes a moment to apply. If ctx ends first, it returns the last one.
func (a *API) WaitForDaemonSet(ctx context.Context, namespace, name string) error {
	err := a.checkDaemonSet(ctx, namespace, name)
	for err != nil {
		if !job.Sleep(ctx, pollInterval) {
			return fmt.Errorf("DaemonSet %s/%s: %w", namespace, name, err)
		}
		if next := a.checkDaemonSet(ctx, namespace, name); next == nil || ctx.Err() == nil {
			err = next
		}
	}
	return nil
}

// checkDaemonSet returns nil if all pods of a DaemonSet are ready.
func (a *API) checkDaemonSet(ctx context.Context, namespace, name string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.url+"/apis/apps/v1/namespaces/"+namespace+"/daemonsets/"+name, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+a.token)
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the API server responded with %s", resp.Status)
	}
	var set struct {
		Status struct{ ObservedGeneration, DesiredNumberScheduled, NumberReady int }
	}
	if err := json.NewDecoder(resp.Body).Decode(&set); err != nil {
		return err
	}
	switch s := set.Status; {
	case s.ObservedGeneration == 0:
		return errors.New("no pods have been scheduled yet")
	case s.NumberReady < s.DesiredNumberScheduled:
		return fmt.Errorf("%d of %d pods are ready", s.NumberReady, s.DesiredNumberScheduled)
	}
	return nil
}

package origin

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"syscall"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

const (
	responseTimeout = 30 * time.Second
	downloadTimeout = 5 * time.Minute
	maxRedirects    = 10
)

// ErrTimeout reports that an origin has not begun its response in time. A request whose context is
// canceled with this cause counts as a failure of its host.
var ErrTimeout = errors.New("timeout awaiting the response")

// exchange is the http.RoundTripper for the round trips of one Request: the request itself, its
// redirects and its token request.
type exchange struct {
	client    *Client
	request   Request
	transport http.RoundTripper
	target    *url.URL // where the request is sent first

	failure      *Error // the latest unsuccessful response
	challenge    *Error // the latest response with a challenge
	challengeURL *url.URL
	// eager is the credential that the next round trip must not go without.
	eager Credential
	token tokenUse
}

func (x *exchange) httpClient() *http.Client {
	return &http.Client{Transport: x, CheckRedirect: x.checkRedirect}
}

// sendPlain sends a request with its Authorization header as it is.
func (x *exchange) sendPlain(r *http.Request) (*http.Response, error) {
	x.target = r.URL
	if a := x.request.Credential.Authorization; a != "" {
		r.Header.Set("Authorization", a)
	}
	resp, err := x.httpClient().Do(r)
	return resp, withoutURL(err)
}

// sendToRegistry sends a request to a registry, or to the upstream that replaces it.
func (x *exchange) sendToRegistry(r *http.Request) (*http.Response, error) {
	c, repo := x.client, x.request.Repository
	name := c.route(repo, r.URL)
	r.Host = r.URL.Host
	_, configured := c.registries[repo.Host]
	if !IsLoopback(repo.Host) || configured {
		return x.authenticate(r, name, x.request.Credential)
	}
	// Like containerd, accept TLS with any certificate from a registry on the loopback interface.
	if !c.localTLS.Has(repo.Host) {
		resp, err := x.authenticate(r, name, x.request.Credential)
		if !x.expectsTLS(resp, err) {
			return resp, err
		}
		if err == nil {
			resp.Body.Close()
		}
	}
	t := newTransport(&tls.Config{InsecureSkipVerify: true})
	t.DisableKeepAlives = true
	r.URL.Scheme, x.transport = "https", loopbackTLS{repo.Host, t, x.transport}
	resp, err := x.authenticate(r, name, x.request.Credential)
	if err == nil {
		c.localTLS.Put(repo.Host, struct{}{})
	} else if Status(err) == 0 {
		c.localTLS.Remove(repo.Host)
	}
	return resp, err
}

// expectsTLS reports whether the result of a plain HTTP request is what TLS servers produce.
func (x *exchange) expectsTLS(resp *http.Response, err error) bool {
	if x.client.cfg.Transport != nil {
		return false
	}
	if err != nil {
		return socket.IsError(err, syscall.ECONNRESET) || errors.Is(err, io.EOF) || strings.Contains(err.Error(), "malformed HTTP")
	}
	return resp.StatusCode == http.StatusBadRequest && resp.Header.Get("Docker-Distribution-Api-Version") == ""
}

// loopbackTLS uses a transport of its own for one host.
type loopbackTLS struct {
	host         string
	local, other http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t loopbackTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host == t.host {
		return t.local.RoundTrip(r)
	}
	return t.other.RoundTrip(r)
}

// authenticate sends a request for the repository called name, and answers the challenge.
func (x *exchange) authenticate(r *http.Request, name string, credential Credential) (*http.Response, error) {
	secret, ok := credential.exchangeable()
	if !ok {
		return x.sendPlain(r)
	}
	x.target = r.URL
	client := auth.Client{
		Client: x.httpClient(), ClientID: userAgent,
		Credential:           func(context.Context, string) (auth.Credential, error) { return secret, nil },
		BlockedRealmPrefixes: []netip.Prefix{}, // RoundTrip checks every destination
	}
	// Some registries omit the scope from their challenge.
	ctx := auth.WithScopes(r.Context(), auth.ScopeRepository(name, auth.ActionPull))
	resp, err := x.sendWithToken(client, r.WithContext(ctx), credential)
	if err != nil {
		return nil, x.explain(err)
	}
	if resp.StatusCode == http.StatusUnauthorized && x.challengeURL != nil && x.challengeURL.Host != r.URL.Host &&
		r.URL.Host == r.Host && strings.HasPrefix(x.challengeURL.Path, "/v2/") {
		// A vanity name has redirected to the real registry, which has its own token service. The
		// client's credential is not for that host. Host differs from URL.Host below, which ends the
		// recursion.
		resp.Body.Close()
		next := r.Clone(r.Context())
		next.URL, next.Host = x.challengeURL, ""
		return x.authenticate(next, name, Credential{})
	}
	return resp, nil
}

// explain converts an error of the token exchange to the response that caused it.
func (x *exchange) explain(err error) error {
	_, fromTokenService := errors.AsType[*errcode.ErrorResponse](err)
	switch {
	case fromTokenService && x.failure != nil && Unavailable(x.failure):
		return x.failure
	case fromTokenService && x.failure != nil && !Denied(x.failure) && !bytes.Contains(x.failure.Text, []byte("invalid_grant")):
		return fmt.Errorf("the token service responded with %d", x.failure.Status)
	case (fromTokenService || errors.Is(err, auth.ErrBasicCredentialNotFound)) && x.challenge != nil:
		return x.challenge
	}
	return withoutURL(err)
}

// withoutURL removes the URL from a transport error. That of a redirect may be signed.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// checkRedirect removes the credential from a request that leaves the scheme, host or port of the
// first one. net/http would keep it for subdomains and other ports.
func (x *exchange) checkRedirect(next *http.Request, via []*http.Request) error {
	if len(via) >= maxRedirects {
		return fmt.Errorf("stopped after %d redirects", maxRedirects)
	}
	if len(via) == 1 && x.request.Follow != nil && !x.request.Follow(next) {
		return http.ErrUseLastResponse
	}
	first := via[0].URL
	if x.request.StopAtRedirect && next.URL.Host != first.Host {
		return http.ErrUseLastResponse
	}
	if x.request.Listed != nil {
		downgrade := first.Scheme == "https" && next.URL.Scheme != "https" // The client may refuse it.
		if downgrade || (len(via) == 1 && next.URL.Scheme == first.Scheme && next.URL.Host == first.Host) {
			return http.ErrUseLastResponse
		}
		maps.DeleteFunc(next.Header, func(name string, _ []string) bool { return name != "Range" && !x.request.Portable(name) })
	}
	for _, r := range append(via[1:len(via):len(via)], next) {
		if r.URL.Scheme != first.Scheme || r.URL.Host != first.Host {
			next.Header.Del("Authorization")
		}
	}
	next.Header.Del("Referer")
	return nil
}

// RoundTrip implements http.RoundTripper.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	if credential := x.eager; !credential.Anonymous() && r.Header.Get("Authorization") == "" {
		// oras-go sends a request without credentials first. That has been tried already, and some
		// registries answer it with a 404 or a sign-in page rather than a challenge.
		x.eager = Credential{}
		challenge, err := x.knownChallenge(r)
		if err != nil {
			return nil, err
		}
		if challenge != "" {
			x.challenge = &Error{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {challenge}}}
			return &http.Response{StatusCode: x.challenge.Status, Header: x.challenge.Header, Body: http.NoBody, Request: r}, nil
		}
		if r = r.Clone(r.Context()); credential.Authorization != "" {
			r.Header.Set("Authorization", credential.Authorization)
		}
	}
	x.eager = Credential{}
	ip := net.ParseIP(r.URL.Hostname())
	turnsToLoopback := IsLoopback(r.URL.Host) && !IsLoopback(x.target.Host)
	if x.request.Listed != nil {
		turnsToLoopback = false // transportFor decides
	}
	if turnsToLoopback || ip.IsLinkLocalUnicast() || ip.IsUnspecified() {
		return nil, fmt.Errorf("refusing to connect to %s, which is on this machine or its link", r.URL.Host)
	}
	resp, err := x.roundTrip(r)
	if err == nil && x.token.fetching && resp.StatusCode == http.StatusOK {
		if err := x.token.readTTL(resp); err != nil {
			return nil, err
		}
	}
	if err != nil || resp.StatusCode < 300 {
		return resp, err
	}
	defer resp.Body.Close()
	defer time.AfterFunc(responseTimeout, func() { resp.Body.Close() }).Stop()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // the status stands without it
	x.failure = &Error{Status: resp.StatusCode, Header: resp.Header.Clone(), Text: body}
	buffered := *resp
	buffered.Body = io.NopCloser(bytes.NewReader(body))
	if challenge := preferredChallenge(resp.Header); resp.StatusCode == http.StatusUnauthorized && strings.HasPrefix(r.URL.Path, "/v2/") && challenge != "" &&
		(x.challenge == nil || r.URL.Path == x.target.Path) {
		x.challenge, x.challengeURL = x.failure, r.URL
		buffered.Header.Set("Www-Authenticate", challenge)
		if r.URL.Host == x.target.Host && r.Host == r.URL.Host {
			x.client.challenges.Put(x.request.Repository, challenge)
		}
	}
	return &buffered, nil
}

// knownChallenge returns the challenge of the registry to which r goes, or "" if it has none.
func (x *exchange) knownChallenge(r *http.Request) (string, error) {
	challenge, ok := x.client.challenges.Get(x.request.Repository)
	if ok {
		return challenge, nil
	}
	ping := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Path: "/v2/"}, Header: http.Header{}}
	resp, err := x.RoundTrip(ping.WithContext(r.Context()))
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	if challenge = preferredChallenge(resp.Header); resp.StatusCode < 500 && resp.StatusCode != http.StatusTooManyRequests {
		x.client.challenges.Put(x.request.Repository, challenge)
	}
	return challenge, nil
}

// roundTrip sends one HTTP request, subject to the circuit breaker and the response timeout.
func (x *exchange) roundTrip(r *http.Request) (*http.Response, error) {
	transport, err := x.transportFor(r)
	if err != nil {
		return nil, err
	}
	// A server on the loopback interface may have its token service there too.
	if !IsLoopback(x.target.Host) {
		transport = confinedTransport{x.client, transport}
	}
	health := &x.client.health
	if err := health.admit(r.Context(), r.URL, transport); err != nil {
		return nil, err
	}
	timeout := responseTimeout
	if x.request.Download {
		timeout = downloadTimeout
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	timer, start := time.AfterFunc(timeout, func() { cancel(ErrTimeout) }), time.Now()
	sent := r.Clone(ctx)
	x.client.setUserAgent(sent, x.request.userAgent())
	if x.request.Prepare != nil {
		x.request.Prepare(sent)
	}
	resp, err := transport.RoundTrip(sent)
	timedOut := !timer.Stop() || context.Cause(r.Context()) == ErrTimeout
	if timedOut {
		if err == nil {
			resp.Body.Close()
		}
		err = ErrTimeout
	}
	if (timedOut || r.Context().Err() == nil) && !errors.Is(err, ErrUncacheable) {
		health.report(r.URL.Host, err, time.Since(start))
	}
	if err != nil {
		cancel(err)
		return nil, fmt.Errorf("%s: %w", r.URL.Host, err)
	}
	resp.Request, resp.Body = r, cancelingBody{resp.Body, cancel}
	return resp, nil
}

// cancelingBody cancels its request when it is closed, which also interrupts a blocked Read.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

// Close implements io.Closer.
func (b cancelingBody) Close() error {
	b.cancel(nil)
	return b.ReadCloser.Close()
}

var bearerChallenge = regexp.MustCompile(`(?i)(?:^|,)\s*(bearer\s+[a-z_]+=.*)`)

// preferredChallenge returns the Bearer challenge of a response if it has one, and else the first.
func preferredChallenge(header http.Header) string {
	for _, value := range header.Values("Www-Authenticate") {
		if m := bearerChallenge.FindStringSubmatch(value); m != nil {
			return m[1]
		}
	}
	return header.Get("Www-Authenticate")
}

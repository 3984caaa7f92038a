package origin

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"
)

const (
	// defaultTokenTTL is what the token specification prescribes if expires_in is missing.
	defaultTokenTTL  = time.Minute
	maxTokenTTL      = 24 * time.Hour
	maxTokenResponse = 128 << 10
)

// tokenCache adds age and expiry to the cache of oras-go, which keeps a token until the registry
// responds with 401. Some respond otherwise.
type tokenCache struct {
	auth.Cache
	created Freshness
	expires time.Time // zero while the cache has no token; guarded by tokenStore.mu
}

// tokenStore holds the tokens of one credential for one repository.
type tokenStore struct {
	mu sync.Mutex
	// pending replaces ready once it has a token, so that running pulls do not depend on the token
	// service. Either may be nil.
	ready, pending *tokenCache
}

// current returns a cache whose tokens are fresh enough and have not expired.
func (s *tokenStore) current(want, now Freshness) *tokenCache {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ready != nil && s.ready.created.meets(want) && time.Now().Before(s.ready.expires) {
		return s.ready
	}
	if s.pending == nil || !s.pending.created.meets(want) {
		s.pending = &tokenCache{Cache: auth.NewCache(), created: now}
	}
	return s.pending
}

// useUntil records that cache has a token. Its use ends at t, unless it ends earlier.
func (s *tokenStore) useUntil(cache *tokenCache, t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cache.expires.IsZero() || t.Before(cache.expires) {
		cache.expires = t
	}
	if s.ready == nil || cache.created.serial > s.ready.created.serial {
		s.ready = cache
	}
	if cache == s.pending {
		s.pending = nil
	}
}

// tokenUse is the auth.Cache for one attempt at a request.
type tokenUse struct {
	*tokenCache
	store    *tokenStore
	reused   bool // the latest token is from an earlier request
	fetching bool // round trips go to the token service
	ttl      time.Duration
}

// GetToken implements auth.Cache.
func (u *tokenUse) GetToken(ctx context.Context, host string, scheme auth.Scheme, key string) (string, error) {
	token, err := u.Cache.GetToken(ctx, host, scheme, key)
	u.reused = err == nil && scheme == auth.SchemeBearer
	return token, err
}

// Set implements auth.Cache.
func (u *tokenUse) Set(ctx context.Context, host string, scheme auth.Scheme, key string, fetch func(context.Context) (string, error)) (string, error) {
	u.reused = false
	return u.Cache.Set(ctx, host, scheme, key, func(ctx context.Context) (string, error) {
		requested := time.Now()
		u.fetching = true
		token, err := fetch(ctx)
		u.fetching = false
		if err == nil && scheme == auth.SchemeBearer {
			// The margin lets the last request reach the registry in time.
			u.store.useUntil(u.tokenCache, requested.Add(u.ttl-u.ttl/10))
		}
		return token, err
	})
}

// readTTL takes the token's lifetime from a response of the token service, whose body it
// replaces with a copy.
func (u *tokenUse) readTTL(resp *http.Response) error {
	body := resp.Body
	defer body.Close()
	defer time.AfterFunc(responseTimeout, func() { body.Close() }).Stop()
	data, err := io.ReadAll(io.LimitReader(body, maxTokenResponse))
	resp.Body = io.NopCloser(bytes.NewReader(data))
	u.ttl = tokenTTL(data)
	return err
}

// tokenTTL ignores issued_at, which depends on the clock of the token service.
func tokenTTL(response []byte) time.Duration {
	var token struct {
		ExpiresIn json.Number `json:"expires_in"`
	}
	if json.Unmarshal(response, &token) != nil {
		return defaultTokenTTL
	}
	seconds, err := token.ExpiresIn.Float64()
	if err != nil || seconds <= 0 {
		return defaultTokenTTL
	}
	return time.Duration(min(seconds, maxTokenTTL.Seconds()) * float64(time.Second))
}

// sendWithToken sends r through client. If the registry rejects a token from an earlier request, it
// tries once more with a new one.
func (x *exchange) sendWithToken(client auth.Client, r *http.Request, credential Credential) (*http.Response, error) {
	store := new(tokenStore)
	if existing, ok, _ := x.client.tokens.PeekOrAdd(tokenKey{x.request.Repository, credential.Fingerprint()}, store); ok {
		store = existing
	}
	send := func() (*http.Response, error) {
		x.eager = credential
		x.token = tokenUse{tokenCache: store.current(freshnessOf(r.Context()), x.client.FromNow()), store: store}
		client.Cache = &x.token
		return client.Do(r)
	}
	resp, err := send()
	if err != nil || !x.token.reused || !x.rejectsToken(resp) {
		return resp, err
	}
	resp.Body.Close()
	store.useUntil(x.token.tokenCache, time.Now())
	rejection := x.failure
	retried, err := send()
	if err != nil && rejection.Status != http.StatusBadRequest {
		x.failure = rejection // a refusal must not become an outage, in which stored grants apply
		return resp, nil
	}
	return retried, err
}

// rejectsToken reports whether resp may be due to an expired token. oras-go handles a challenge.
func (x *exchange) rejectsToken(resp *http.Response) bool {
	downgraded := x.target.Scheme == "https" && resp.Request.URL.Scheme != "https" // It got no token.
	if resp.StatusCode < 400 || resp.Request.URL.Host != x.target.Host || downgraded {
		return false
	}
	return resp.StatusCode == http.StatusBadRequest || Denied(x.failure) || Hidden(x.failure)
}

package kubo

import (
	"encoding/base64"
	"errors"
	"strings"
)

// Authorization returns the Authorization header for a secret in one of the forms of Kubo's
// API.Authorizations: basic:USER:PASSWORD, bearer:TOKEN or a bare token.
func Authorization(secret string) (string, error) {
	secret = strings.TrimSpace(secret)
	kind, value, typed := strings.Cut(secret, ":")
	switch {
	case secret == "" || (typed && value == ""):
		return "", errors.New("the file has no secret")
	case !typed:
		return "Bearer " + secret, nil
	case kind == "bearer":
		return "Bearer " + value, nil
	case kind == "basic" && strings.Contains(value, ":"):
		return "Basic " + base64.StdEncoding.EncodeToString([]byte(value)), nil
	case kind == "basic":
		return "Basic " + value, nil
	}
	return "", errors.New("want basic:USER:PASSWORD, bearer:TOKEN, or a token alone, as in Kubo's API.Authorizations")
}

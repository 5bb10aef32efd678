package auth

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/client/api"
)

// Discovery is the part of a provider's discovery document that logins need.
type Discovery struct {
	Issuer        string   `json:"issuer"`
	Keys          string   `json:"jwks_uri"`
	Authorization string   `json:"authorization_endpoint"`
	Device        string   `json:"device_authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	Revocation    string   `json:"revocation_endpoint"`
	Scopes        []string `json:"scopes_supported"`
}

// Discover fetches the discovery document of an issuer.
func Discover(ctx context.Context, issuer string) (*Discovery, error) {
	d := new(Discovery)
	if _, err := getJSON(ctx, strings.TrimSuffix(issuer, "/")+"/.well-known/openid-configuration", d); err != nil {
		return nil, err
	}
	if d.Issuer != issuer {
		return nil, fmt.Errorf("its discovery document names the issuer %q", d.Issuer)
	}
	return d, nil
}

// Client returns the configuration of a provider's public client.
func (d *Discovery) Client(p *api.Provider) *oauth2.Config {
	scopes := append([]string{"openid"}, p.Scopes...)
	slices.Sort(scopes)
	return &oauth2.Config{
		ClientID: p.ClientID, Scopes: slices.Compact(scopes),
		Endpoint: oauth2.Endpoint{AuthURL: d.Authorization, DeviceAuthURL: d.Device, TokenURL: d.Token, AuthStyle: oauth2.AuthStyleInParams},
	}
}

// IDToken returns the ID token in a provider's response, if there is one.
func IDToken(t *oauth2.Token) string {
	text, _ := t.Extra("id_token").(string)
	return text
}

// LoginToken returns the token in a provider's response that is meant for the cluster. The audience of an ID
// token is the client, so any other audience needs the access token.
func LoginToken(p *api.Provider, t *oauth2.Token) string {
	if p.Audience == p.ClientID {
		return IDToken(t)
	}
	return t.AccessToken
}

// Unverified has claims of a token whose signature has not been checked.
type Unverified struct {
	Issuer string  `json:"iss"`
	Expiry float64 `json:"exp"` // Unix seconds
	Nonce  any     `json:"nonce"`
}

// Peek decodes a token without verifying it. The result is empty if the text is not a JSON Web Token.
func Peek(token string) (claims Unverified) {
	parts := strings.Split(token, ".")
	if len(token) > maxToken || len(parts) != 3 {
		return Unverified{}
	}
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(text, &claims) != nil {
		return Unverified{}
	}
	return claims
}

// A client for the few routes of t4's REST API that the operator needs.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	requestTimeout   = 2 * time.Minute // a detach waits for the uploads
	readTimeout      = 10 * time.Second
	silentPause      = 10 * time.Second
	maxResponseBytes = 4 << 20 // a page of the catalog has about 2 MiB at most
	maxPages         = 10000
)

// A problem is an error response.
type problem struct {
	Type   string `json:"type"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
}

func (p *problem) Error() string { return p.Detail }

// isProblem goes by the type, because a server that is not a fleet also responds with 404.
func isProblem(err error, types ...string) bool {
	p, ok := errors.AsType[*problem](err)
	return ok && slices.Contains(types, path.Base(p.Type))
}

func isNotFound(err error) bool { return isProblem(err, "not-found") }

// isRefusal means that the request had no effect. After any other error, the outcome is unknown.
func isRefusal(err error) bool {
	return isProblem(err, "invalid-request", "future-revision", "not-found", "already-exists", "conflict", "compacted")
}

type fields = map[string]any

// A session reaches the catalog with a password, or one database with a certificate.
type session struct {
	name      string // for messages
	address   string
	transport http.RoundTripper
	password  string

	mutex    sync.Mutex
	token    string
	timedOut time.Time // when the last read did
}

func (s *session) call(ctx context.Context, method, route string, body, result any) error {
	s.mutex.Lock()
	token, timedOut := s.token, s.timedOut
	s.mutex.Unlock()
	// Otherwise the databases of one silent fleet would keep all workers waiting.
	if method == "GET" && time.Since(timedOut) < silentPause {
		return fmt.Errorf("%s does not respond", s.name)
	}
	if token != "" || s.password == "" {
		if err := s.send(ctx, method, route, token, body, result); s.password == "" || !isProblem(err, "unauthenticated") {
			return err
		}
	}
	var login struct{ Token string }
	if err := s.send(ctx, "POST", "/login", "", fields{"user": "root", "password": s.password}, &login); err != nil {
		// Not %w: this says nothing about the request itself.
		return fmt.Errorf("cannot log in to %v", err)
	}
	s.mutex.Lock()
	s.token = login.Token
	s.mutex.Unlock()
	return s.send(ctx, method, route, login.Token, body, result)
}

func (s *session) send(ctx context.Context, method, route, token string, body, result any) error {
	timeout := requestTimeout
	if method == "GET" || route == "/login" {
		timeout = readTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var content []byte
	if body != nil {
		content = toJSON(body)
	}
	request, err := http.NewRequestWithContext(ctx, method, "https://"+s.address+"/t4/v1"+route, bytes.NewReader(content))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := s.transport.RoundTrip(request)
	if err == nil {
		defer response.Body.Close()
		content, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	}
	if err == nil && response.StatusCode >= 300 {
		p := &problem{Detail: response.Status}
		_ = json.Unmarshal(content, p) // a proxy may respond with something else
		err = p
	} else if err == nil && result != nil {
		decoder := json.NewDecoder(bytes.NewReader(content))
		decoder.UseNumber()
		err = decoder.Decode(result)
	}
	if failed, ok := errors.AsType[net.Error](err); ok && failed.Timeout() && timeout == readTimeout {
		s.mutex.Lock()
		s.timedOut = time.Now()
		s.mutex.Unlock()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

// An entry is a database as its fleet's catalog describes it.
type entry fields

var settingNames = []string{"labels", "quota_bytes", "history_retention", "auto_compaction_mode",
	"auto_compaction_retention", "upload_max_age", "sleep", "lua", "no_auth", "listen", "certificate_names",
	"client_ca", "seal_key", "limits", "etcd_prefix"}

func (e entry) text(name string) string {
	if e[name] == nil {
		return ""
	}
	return fmt.Sprint(e[name])
}

func (e entry) namespace() any {
	labels, _ := e["labels"].(fields)
	return labels[namespaceLabel]
}

// belongsTo tells the record's database from another one that has taken its name.
func (e entry) belongsTo(r *record) bool {
	return e.namespace() == r.Namespace && strings.Contains(e.text("client_ca"), strings.TrimSpace(string(r.ca.cert)))
}

// attachment is the request that attaches the database with all its settings, also an administrator's.
func (e entry) attachment() fields {
	request := maps.Clone(e)
	maps.DeleteFunc(request, func(name string, _ any) bool { return name != "url" && !slices.Contains(settingNames, name) })
	return request
}

// describe returns nil if the fleet does not have the database. It wakes nothing.
func (s *session) describe(ctx context.Context, name string) (entry, error) {
	var e entry
	err := s.call(ctx, "GET", "/databases/"+name, nil, &e)
	if isNotFound(err) || e["state"] == "dropped" || e["state"] == "detached" {
		return nil, nil
	}
	return e, err
}

// list visits the items of all pages. The route must have a query.
func (s *session) list(ctx context.Context, route string, visit func(entry) error) error {
	token := ""
	for range maxPages {
		var page struct {
			Items []entry
			Next  string
		}
		err := s.call(ctx, "GET", route+token, nil, &page)
		for _, item := range page.Items {
			if err == nil {
				err = visit(item)
			}
		}
		if err != nil || page.Next == "" {
			return err
		}
		token = "&token=" + url.QueryEscape(page.Next)
	}
	return fmt.Errorf("%s: %s has more than %d pages", s.name, route, maxPages)
}

func (s *session) countDatabases(ctx context.Context) (int, error) {
	var summary struct{ Databases int }
	err := s.call(ctx, "GET", "/fleet", nil, &summary)
	return summary.Databases, err
}

func branchRoute(name string) string { return "/branches/" + url.PathEscape(name) }

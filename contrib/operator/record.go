// A record is all that the operator remembers of a database or a branch. It is a Secret in the
// operator's namespace, out of the tenants' reach, and it stays as long as the data does.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	recordType   = group + "/record"
	recordPrefix = "database."
)

type record struct {
	Namespace string    `json:"namespace"`          // only objects in it may use the data
	Owner     string    `json:"owner,omitempty"`    // the Database; empty while the data is retained
	OwnerUID  types.UID `json:"ownerUID,omitempty"` // tells it from a later one of the same name
	Database  string    `json:"database"`           // t4's name for it, and the name of its record
	Branch    string    `json:"branch,omitempty"`   // such as "preview/fix"
	Created   bool      `json:"created,omitempty"`  // from now on, missing data is an error, not a task
	Expires   time.Time `json:"expires,omitzero"`
	DataStore string    `json:"dataStore,omitempty"` // written before that object is
	UsedBy    []string  `json:"usedBy,omitempty"`    // its control planes, as of the last pass

	// A branch goes by these of its database.
	Fleet    string   `json:"fleet,omitempty"`
	Selector string   `json:"selector,omitempty"` // the last fleetSelector that Fleet has satisfied
	Settings []string `json:"settings,omitempty"` // those that came from the spec, and go with it
	Move     *move    `json:"move,omitempty"`
	Refused  *refusal `json:"refused,omitempty"`

	name      string
	ca        keyPair // empty in a branch's record
	client    keyPair
	kamajiCAs []byte
	stored    corev1.Secret // with what others have added; empty before the first save
}

// path is what t4's commands take as --database.
func (r *record) path() string { return strings.TrimSuffix(r.Database+"/"+r.Branch, "/") }

// hostLabel names the Service, and so begins the host name.
func (r *record) hostLabel() string { return strings.ReplaceAll(r.path(), "/", "--") }

// user is the client certificate's common name. A branch has a user of its own, so that its Secret
// does not open the parent.
func (r *record) user() string {
	if r.Branch == "" {
		return "root"
	}
	return "branch-" + digest(r.Branch, 13)
}

// isDue goes by the operator's clock alone, so nothing is removed for it: see hasExpired.
func (r *record) isDue(now time.Time) bool { return !r.Expires.IsZero() && !now.Before(r.Expires) }

func (r *record) secret(namespace string) *corev1.Secret {
	s := r.stored.DeepCopy()
	s.Namespace, s.Name, s.Type = namespace, recordPrefix+r.name, recordType
	s.Labels = merged(s.Labels, map[string]string{databaseLabel: r.Database, namespaceLabel: r.Namespace})
	s.Data = merged(s.Data, map[string][]byte{"record.json": toJSON(r)})
	for key, value := range r.files() {
		delete(s.Data, key)
		if len(*value) > 0 {
			s.Data[key] = *value
		}
	}
	return s
}

func (r *record) files() map[string]*[]byte {
	return map[string]*[]byte{"ca.crt": &r.ca.cert, "ca.key": &r.ca.key, "tls.crt": &r.client.cert,
		"tls.key": &r.client.key, "kamaji-ca.crt": &r.kamajiCAs}
}

func parseRecord(s *corev1.Secret) (*record, error) {
	r := &record{name: strings.TrimPrefix(s.Name, recordPrefix), stored: *s}
	if err := json.Unmarshal(s.Data["record.json"], r); err != nil || s.Type != recordType {
		return nil, fmt.Errorf("the Secret %s/%s is not a valid record", s.Namespace, s.Name)
	}
	for key, value := range r.files() {
		*value = s.Data[key]
	}
	return r, nil
}

// load returns nil if the record does not exist.
func (o *operator) load(ctx context.Context, name string) (*record, error) {
	var s corev1.Secret
	if err := o.kube.Get(ctx, o.own(recordPrefix+name), &s); err != nil {
		return nil, client.IgnoreNotFound(err)
	}
	return parseRecord(&s)
}

// save fails if the record has changed since it was loaded.
func (o *operator) save(ctx context.Context, r *record) (err error) {
	s := r.secret(o.namespace)
	if s.ResourceVersion == "" {
		err = o.kube.Create(ctx, s)
	} else {
		err = o.kube.Update(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotSaved, err)
	}
	r.stored = *s
	return nil
}

func (o *operator) forget(ctx context.Context, r *record) error {
	return client.IgnoreNotFound(o.kube.Delete(ctx, r.secret(o.namespace), client.Preconditions{ResourceVersion: &r.stored.ResourceVersion}))
}

// descendants returns the records of all branches below a database or a branch.
func (o *operator) descendants(ctx context.Context, of *record) ([]*record, error) {
	return o.records(ctx, client.MatchingLabels{databaseLabel: of.Database}, func(r *record) bool { return strings.HasPrefix(r.path(), of.path()+"/") })
}

func (o *operator) records(ctx context.Context, labelled client.ListOption, matches func(*record) bool) ([]*record, error) {
	var list corev1.SecretList
	if err := o.kube.List(ctx, &list, client.InNamespace(o.namespace), labelled); err != nil {
		return nil, err
	}
	var found []*record
	for s := range slices.Values(list.Items) {
		r, err := parseRecord(&s)
		if err != nil {
			return nil, err
		}
		if matches(r) {
			found = append(found, r)
		}
	}
	return found, nil
}

// hasOwner is false also if somebody has removed the owner's finalizer, or restored it with a new UID.
func (o *operator) hasOwner(ctx context.Context, r *record) (bool, error) {
	if r.Owner == "" {
		return false, nil
	}
	var owner Database
	if err := o.kube.Get(ctx, client.ObjectKey{Namespace: r.Namespace, Name: r.Owner}, &owner); err != nil {
		return false, client.IgnoreNotFound(err)
	}
	return owner.UID == r.OwnerUID, nil
}

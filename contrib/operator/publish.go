// What clients need: a host name, a Secret, and for Kamaji a DataStore.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// publish writes the credentials. It needs no answer from the fleet, so certificates are renewed even while it is down.
func (j *job) publish(ctx context.Context, f *fleet) error {
	if err := j.renew(ctx, f); err != nil {
		return err
	}
	endpoint := "https://" + f.addressOf(j.record)
	if err := j.writeSecret(ctx, f, endpoint); err != nil {
		return err
	}
	j.status.Endpoint, j.status.SecretName = endpoint, secretName(j.db)
	return nil
}

// service returns nil if the record's Service is missing or foreign.
func (o *operator) service(ctx context.Context, r *record) (*corev1.Service, error) {
	var s corev1.Service
	if err := o.kube.Get(ctx, o.own(r.hostLabel()), &s); err != nil || s.Labels[recordLabel] != r.name {
		return nil, client.IgnoreNotFound(err)
	}
	return &s, nil
}

func (o *operator) writeService(ctx context.Context, f *fleet, r *record) error {
	if isOurs, err := o.pointService(ctx, f, r); isOurs || err != nil {
		return err
	}
	var s corev1.Service
	f.route(&s.Spec)
	s.Namespace, s.Name = o.namespace, r.hostLabel()
	s.Labels = map[string]string{databaseLabel: r.Database, recordLabel: r.name}
	err := o.kube.Create(ctx, &s)
	if apierrors.IsAlreadyExists(err) {
		return failure("NameTaken", "the Service %s/%s exists, but does not belong to this database", s.Namespace, s.Name)
	}
	return err
}

// pointService points the record's Service, if it has one, at the fleet's pods. It keeps its address.
func (o *operator) pointService(ctx context.Context, f *fleet, r *record) (isOurs bool, err error) {
	s, err := o.service(ctx, r)
	if s == nil {
		return false, err
	}
	old := s.Spec.DeepCopy()
	if f.route(&s.Spec); equality.Semantic.DeepEqual(old, &s.Spec) {
		return true, nil
	}
	return true, o.kube.Update(ctx, s)
}

// route sets the selector and the client port. It keeps what others have added, such as a node port.
func (f *fleet) route(s *corev1.ServiceSpec) {
	i := slices.IndexFunc(s.Ports, func(p corev1.ServicePort) bool {
		return p.Name == f.port.Name || p.Port == f.port.Port && p.Protocol == f.port.Protocol
	})
	if i < 0 {
		i, s.Ports = len(s.Ports), append(s.Ports, corev1.ServicePort{Name: f.port.Name})
	}
	p := &s.Ports[i]
	s.Selector, p.Protocol, p.Port, p.TargetPort = f.pods, f.port.Protocol, f.port.Port, f.port.TargetPort
}

func (o *operator) deleteService(ctx context.Context, r *record) error {
	s, err := o.service(ctx, r)
	if s == nil {
		return err
	}
	return client.IgnoreNotFound(o.kube.Delete(ctx, s))
}

// renew brings the certificates in the record up to date.
func (j *job) renew(ctx context.Context, f *fleet) (err error) {
	r := j.record
	due, _ := r.client.validity()
	isDue := !j.now().Before(due)
	if isDue {
		if r.client, err = j.root.ca.issue(r.user(), j.now(), j.certificateLifetime); err != nil {
			return err
		}
	}
	// Kamaji has one field for both CAs. It signs with the first certificate, and trusts them all.
	var cas []byte
	if j.db.Spec.KamajiDataStore || r.DataStore != "" { // it needs them until it has released the DataStore
		cas = slices.Concat(j.root.ca.cert, f.ca)
	}
	if isDue || !bytes.Equal(cas, r.kamajiCAs) {
		r.kamajiCAs = cas
		if err := j.save(ctx, r); err != nil {
			return err
		}
	}
	due, expires := r.client.validity()
	j.status.CertificateExpires = metav1.NewTime(expires)
	j.returnAt(due)
	return nil
}

func (j *job) getDataStore(ctx context.Context, name string) (*unstructured.Unstructured, error) {
	store := &unstructured.Unstructured{}
	store.SetAPIVersion("kamaji.clastix.io/v1alpha1")
	store.SetKind("DataStore")
	store.SetName(name)
	return store, j.kube.Get(ctx, client.ObjectKey{Name: name}, store)
}

// writeDataStore refers to the records, so the CA's key never enters the tenant's namespace.
func (j *job) writeDataStore(ctx context.Context, f *fleet) error {
	r, name := j.record, dataStoreName(j.db)
	if r.DataStore != name || !j.db.Spec.KamajiDataStore {
		if err := j.deleteDataStore(ctx); err != nil || !j.db.Spec.KamajiDataStore {
			return err
		}
	}
	store, err := j.getDataStore(ctx, name)
	isNew := apierrors.IsNotFound(err)
	switch {
	case meta.IsNoMatchError(err) || apierrors.IsForbidden(err):
		return failure("KamajiUnavailable", "a DataStore needs Kamaji, and the operator's kamaji.yaml: %v", err)
	case err != nil && !isNew:
		return err
	case !isNew && store.GetLabels()[recordLabel] != r.name:
		return failure("NameTaken", "the DataStore %s exists, but does not belong to this database", name)
	}
	if r.DataStore != name {
		r.DataStore = name
		if err := j.save(ctx, r); err != nil {
			return err
		}
	}
	type object = map[string]any
	file := func(in *record, key string) object {
		return object{"secretReference": object{"namespace": j.namespace, "name": recordPrefix + in.name, "keyPath": key}}
	}
	old, _ := store.Object["spec"].(object)
	store.Object["spec"] = merged(old, object{
		"driver":    "etcd",
		"endpoints": []any{f.addressOf(r)},
		"tlsConfig": object{
			"certificateAuthority": object{"certificate": file(r, "kamaji-ca.crt"), "privateKey": file(j.root, "ca.key")},
			"clientCertificate":    object{"certificate": file(r, "tls.crt"), "privateKey": file(r, "tls.key")},
		},
	})
	if isNew {
		store.SetLabels(map[string]string{recordLabel: r.name})
		err = j.kube.Create(ctx, store)
	} else if !equality.Semantic.DeepEqual(old, store.Object["spec"]) {
		err = j.kube.Update(ctx, store)
	}
	if err != nil {
		return fmt.Errorf("cannot write the DataStore %s: %w", name, err)
	}
	j.status.DataStoreName = name
	return j.followControlPlanes(ctx, store)
}

// deleteDataStore succeeds only once the object is gone. Kamaji holds it while control planes use
// it, and needs the database to remove them.
func (j *job) deleteDataStore(ctx context.Context) error {
	r := j.record
	if r.DataStore == "" {
		return nil
	}
	store, err := j.getDataStore(ctx, r.DataStore)
	if err == nil && store.GetLabels()[recordLabel] == r.name {
		if err = j.kube.Delete(ctx, store); err == nil && len(store.GetFinalizers()) > 0 {
			if err := j.followControlPlanes(ctx, store); errors.Is(err, errNotSaved) { // a later pass repeats anything else
				return err
			}
			return failure("InUse", "waiting for Kamaji to release the DataStore %s: delete the control planes that use it", r.DataStore)
		}
	}
	if client.IgnoreNotFound(err) != nil && !meta.IsNoMatchError(err) {
		return err
	}
	r.DataStore, r.UsedBy = "", nil
	return j.save(ctx, r)
}

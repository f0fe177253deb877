// The tenant's Secret. Other controllers, such as HyperShift's, write to it too.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

const clientType = group + "/client"

type secretReader func(ctx context.Context, key client.ObjectKey, into *corev1.Secret) error

// newSecretReader reads by a dry run of a deletion, because the admission policy can limit that to
// the operator's own Secrets. No policy sees a get, and the errors of a patch can quote any Secret
// before a policy runs. The API server returns the object because orphaning adds a finalizer.
func newSecretReader(core rest.Interface) secretReader {
	return func(ctx context.Context, key client.ObjectKey, into *corev1.Secret) error {
		options := &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}, PropagationPolicy: new(metav1.DeletePropagationOrphan)}
		err := core.Delete().Namespace(key.Namespace).Resource("secrets").Name(key.Name).Body(options).Do(ctx).Into(into)
		into.DeletionTimestamp, into.DeletionGracePeriodSeconds = nil, nil
		controllerutil.RemoveFinalizer(into, metav1.FinalizerOrphanDependents)
		return err
	}
}

// A cluster's own policy may refuse the dry run.
func isReadRefused(err error) bool {
	return apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err)
}

// writeSecret changes only the operator's keys and its owner reference. The API server refuses to
// change a Secret's type, which protects any other Secret of this name.
func (j *job) writeSecret(ctx context.Context, f *fleet, endpoint string) error {
	key, old := client.ObjectKey{Namespace: j.db.Namespace, Name: secretName(j.db)}, &corev1.Secret{}
	readErr := j.readSecret(ctx, key, old)
	isRefused := isReadRefused(readErr) // a valid certificate then matters more than others' fields
	if client.IgnoreNotFound(readErr) != nil && !isRefused {
		return readErr
	}
	s, pair := old.DeepCopy(), j.record.client
	s.Namespace, s.Name, s.Type = key.Namespace, key.Name, clientType
	s.Data = merged(s.Data, map[string][]byte{
		"endpoints": []byte(endpoint), "ca.crt": f.ca, "tls.crt": pair.cert, "tls.key": pair.key,
		// HyperShift's names
		"etcd-client-ca.crt": f.ca, "etcd-client.crt": pair.cert, "etcd-client.key": pair.key,
	})
	setOwner(s, j.db)
	if equality.Semantic.DeepEqual(old, s) {
		return nil
	}
	err := readErr
	if !apierrors.IsNotFound(err) {
		err = j.kube.Update(ctx, s)
	}
	switch {
	case apierrors.IsNotFound(err):
		return j.kube.Create(ctx, s)
	case apierrors.IsInvalid(err):
		return failure("NameTaken", "another Secret has the name %s, and stays as it is: %v", s.Name, err)
	case err == nil && isRefused:
		log.FromContext(ctx).Info("replaced the whole Secret; to keep others' fields, allow the operator a dry run of its deletion",
			"secret", s.Name, "refusal", readErr.Error())
	}
	return err
}

// setOwner replaces an earlier Database of the same name, as after a restore, and keeps all other owners.
func setOwner(s *corev1.Secret, db *Database) {
	if slices.ContainsFunc(s.OwnerReferences, func(o metav1.OwnerReference) bool { return o.UID == db.UID }) {
		return
	}
	owner := metav1.OwnerReference{APIVersion: groupVersion.String(), Kind: "Database", Name: db.Name, UID: db.UID}
	s.OwnerReferences = slices.DeleteFunc(s.OwnerReferences, func(o metav1.OwnerReference) bool {
		return o.APIVersion == owner.APIVersion && o.Kind == owner.Kind && o.Name == owner.Name
	})
	owner.Controller = new(metav1.GetControllerOf(s) == nil) // an object can have only one
	s.OwnerReferences = append(s.OwnerReferences, owner)
}

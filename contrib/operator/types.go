// The custom resources. deploy/crds.yaml validates and describes each field.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

const group = "t4.internal"

var groupVersion = schema.GroupVersion{Group: group, Version: "v1alpha1"}

// A Database is a tenant's request. The tenant may be able to write all of it, so the operator
// trusts only its namespace, name and UID, and keeps its own state in a record.
type Database struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              DatabaseSpec   `json:"spec"`
	Status            DatabaseStatus `json:"status,omitzero"`
}

type DatabaseSpec struct {
	Fleet            string                `json:"fleet,omitempty"`
	FleetSelector    *metav1.LabelSelector `json:"fleetSelector,omitempty"`
	Quota            string                `json:"quota,omitempty"`
	HistoryRetention string                `json:"historyRetention,omitempty"`
	Compaction       Compaction            `json:"compaction,omitzero"`
	SealKey          string                `json:"sealKey,omitempty"`
	Branch           Branch                `json:"branch,omitzero"`
	Adopt            Adopt                 `json:"adopt,omitzero"`
	DeletionPolicy   string                `json:"deletionPolicy,omitempty"`
	KamajiDataStore  bool                  `json:"kamajiDataStore,omitempty"`
}

type Compaction struct {
	Keep          string `json:"keep,omitempty"`
	KeepRevisions int64  `json:"keepRevisions,omitempty"`
}

type Branch struct {
	Parent       string `json:"parent,omitempty"`
	Time         string `json:"time,omitempty"`
	Revision     int64  `json:"revision,omitempty"`
	ExpiresAfter string `json:"expiresAfter,omitempty"`
}

type Adopt struct {
	Retained string `json:"retained,omitempty"`
	Existing string `json:"existing,omitempty"`
}

type DatabaseStatus struct {
	ObservedGeneration int64              `json:"observedGeneration,omitempty"`
	Conditions         []metav1.Condition `json:"conditions,omitempty"`
	State              string             `json:"state,omitempty"`
	Size               string             `json:"size,omitempty"`
	SizeBytes          int64              `json:"sizeBytes,omitempty"`
	Fleet              string             `json:"fleet,omitempty"`
	Name               string             `json:"name,omitempty"`
	Endpoint           string             `json:"endpoint,omitempty"`
	SecretName         string             `json:"secretName,omitempty"`
	DataStoreName      string             `json:"dataStoreName,omitempty"`
	Expires            metav1.Time        `json:"expires,omitzero"`
	CertificateExpires metav1.Time        `json:"certificateExpires,omitzero"`
}

type DatabaseList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []Database `json:"items"`
}

// A Fleet tells the operator how to reach one release of the chart in the operator's namespace.
type Fleet struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              FleetSpec   `json:"spec"`
	Status            FleetStatus `json:"status,omitzero"`
}

type FleetSpec struct {
	ServiceName        string `json:"serviceName"`
	CASecretName       string `json:"caSecretName"`
	PasswordSecretName string `json:"passwordSecretName"`
	ClientSecretName   string `json:"clientSecretName,omitempty"`
}

type FleetStatus struct {
	Conditions []metav1.Condition `json:"conditions,omitempty"`
	Databases  int                `json:"databases"`
}

type FleetList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []Fleet `json:"items"`
}

func (d *Database) DeepCopyObject() runtime.Object     { return clone(d) }
func (d *DatabaseList) DeepCopyObject() runtime.Object { return clone(d) }
func (f *Fleet) DeepCopyObject() runtime.Object        { return clone(f) }
func (f *FleetList) DeepCopyObject() runtime.Object    { return clone(f) }

// clone takes the place of generated code. It is slower, but no cache holds these types.
func clone[T any](from *T) *T {
	to := new(T)
	must(json.Unmarshal(toJSON(from), to))
	return to
}

// merged returns a new map, in which ours wins.
func merged[V any](theirs, ours map[string]V) map[string]V {
	all := map[string]V{}
	maps.Copy(all, theirs)
	maps.Copy(all, ours)
	return all
}

func toJSON(value any) []byte {
	text, err := json.Marshal(value)
	must(err)
	return text
}

// must is for errors that only a bug can cause.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

func newScheme() *runtime.Scheme {
	scheme := runtime.NewScheme()
	must(corev1.AddToScheme(scheme))
	scheme.AddKnownTypes(groupVersion, &Database{}, &DatabaseList{}, &Fleet{}, &FleetList{})
	metav1.AddToGroupVersion(scheme, groupVersion)
	return scheme
}

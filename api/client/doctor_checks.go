package client

import "strings"

// CheckName is the name of a check of `pier doctor`. Alerts and scripts match these names, so don't change them.
//
// The constants aren't a complete list. A node of another version may send other names, and a finding about a kind of
// work, including the requests to a provider, an issuer or an upstream, has the name of its outcome.Work.
type CheckName string

// These checks examine a node, its files or the whole cluster.
const (
	AuditCheck          CheckName = "audit"
	BackupCheck         CheckName = "backup"
	BlobDirectoryCheck  CheckName = "blob-directory"
	BlobsCheck          CheckName = "blobs"
	BucketCheck         CheckName = "bucket"
	CapacityCheck       CheckName = "capacity"
	CertificateCheck    CheckName = "certificate"
	ClientCACheck       CheckName = "client-ca"
	ClockCheck          CheckName = "clock"
	ClusterCheck        CheckName = "cluster"
	ConfigurationCheck  CheckName = "configuration"
	DataDirectoryCheck  CheckName = "data-directory"
	DataDiskCheck       CheckName = "data-disk"
	DataFilesCheck      CheckName = "data-files"
	DiskCheck           CheckName = "disk"
	DNSCheck            CheckName = "dns"
	ExpiryCheck         CheckName = "expiry"
	ExposureCheck       CheckName = "exposure"
	GossipCheck         CheckName = "gossip"
	HostnamesCheck      CheckName = "hostnames"
	KeepalivedCheck     CheckName = "keepalived"
	LayersCheck         CheckName = "layers"
	LimitsCheck         CheckName = "limits"
	LogCheck            CheckName = "log"
	MaxVotersCheck      CheckName = "max-voters"
	MembershipCheck     CheckName = "membership"
	NamespacesCheck     CheckName = "namespaces"
	OtherClusterCheck   CheckName = "other-cluster"
	PushesCheck         CheckName = "pushes"
	QuorumCheck         CheckName = "quorum"
	ReachCheck          CheckName = "reach"
	ReadsCheck          CheckName = "reads"
	RedundancyCheck     CheckName = "redundancy"
	ReplicasCheck       CheckName = "replicas"
	ReplicationCheck    CheckName = "replication"
	ScansCheck          CheckName = "scans"
	SecretCheck         CheckName = "secret"
	SecretRotationCheck CheckName = "secret-rotation"
	SettingsCheck       CheckName = "settings"
	StateCheck          CheckName = "state"
	TwoVotersCheck      CheckName = "two-voters"
	UpgradeCheck        CheckName = "upgrade"
	VersionsCheck       CheckName = "versions"
	VirtualIPCheck      CheckName = "virtual-ip"
	WritesCheck         CheckName = "writes"
	ZoneCheck           CheckName = "zone"
	ZoneCapacityCheck   CheckName = "zone-capacity"
	ZonesCheck          CheckName = "zones"
)

// These checks examine one subject at a time, such as a webhook, which CheckName.With adds to the name.
const (
	AllowCheck        CheckName = "allow"
	AllowPatternCheck CheckName = "allow-pattern"
	CopyCheck         CheckName = "copy"
	CredentialsCheck  CheckName = "credentials"
	InUseCheck        CheckName = "in-use"
	PatternCheck      CheckName = "pattern"
	PolicyCheck       CheckName = "policy"
	QuotaCheck        CheckName = "quota"
	RenewalsCheck     CheckName = "renewals"
	SignersCheck      CheckName = "signers"
	WebhookCheck      CheckName = "webhook"
)

// With returns the name of the check for one subject, such as "webhook deploy".
func (c CheckName) With(subject string) CheckName { return c + " " + CheckName(subject) }

// Kind returns the name without its subject.
func (c CheckName) Kind() CheckName {
	kind, _, _ := strings.Cut(string(c), " ")
	return CheckName(kind)
}

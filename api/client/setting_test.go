package client

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// changingCalls lists the admin API calls that modify the registry, and must therefore be audited.
var changingCalls = []any{
	AddGrant, RevokeGrant, DisableAccess, EnableAccess, ChangePassword, AddToken, RevokeToken, RevokeUserToken,
	HoldImages, FinishBackup, CreateInvite, RevokeInvite, LeaveCluster, RemoveNode, DrainNode, SetReplication,
	FinalizeUpgrade, TransferLeadership, RenewCertificates, Collect, Purge, CompactState, SetRepository, AddMembers,
	AddNamespace, RemoveNamespace,
	RemoveMembers, SetInUse, RemoveInUse, SetOwnerLimits, SetPolicy, RemovePolicy, RunPolicies, AddProvider,
	RemoveProvider, SetTags, DeleteImages, RestoreTags, DeleteRepository, RenameRepository, RestoreRepository,
	StartScrub, RotateSecret, DropSecret, AddSigner, SetSigner, RemoveSigner, AddTrustRule, RemoveTrustRule,
	AddUpstream, SetUpstream, SyncUpstream, AcceptMove, UnblockImage, RemoveUpstream, AddUser, ChangePrincipal,
	RemovePrincipal, AddRobot, RotateRobot, AddWebhook, SetWebhook, ReplayWebhook, PauseWebhook, ResumeWebhook,
	RemoveWebhook, AddAllowlistEntry, RemoveAllowlistEntry, EditPolicies,
	SetBucket, SyncBucket, PauseBucket, ResumeBucket, RemoveBucket,
}

// unrecorded lists the request fields that may be left out of a call's audit record, which its Target function builds.
var unrecorded = []string{
	// The audit line has a field of its own for the namespace.
	"Grant.Namespace", "Policy.Namespace", "Signer.Namespace", "WebhookRequest.Namespace",
	"AllowlistEntry.AllowlistKey.Namespace", "AllowlistKey.Namespace", "PolicyKey.Namespace",
	// Only responses use these fields.
	"BlockedImage.By", "BlockedImage.Purged", "Policy.Mirrored", "Policy.UsageHidden", "Policy.Used",
	"Signer.Fingerprints", "Signer.Policies", "AllowlistEntry.By", "AllowlistEntry.Expired",
	// These fields only repeat other fields.
	"Policy.SwitchedOff", "RobotRequest.Grants.Namespace", "RobotRequest.Grants.Subject",
	"UserRequest.Grant.Namespace", "UserRequest.Grant.Subject",
	// These fields are preconditions: they can make a request fail, but don't affect what it changes.
	"DeleteRequest.Tags.Digest", "RemovalRequest.Kind", "RestoreTagsRequest.Tags.Digest",
	// These fields divide one piece of work into several requests.
	"CollectRequest.Resume", "CollectRequest.Stepwise", "PolicyRunRequest.Resume", "PolicyRunRequest.Stepwise",
	// These values are secret or too large to record. Every request replaces them, so the name of the audited action
	// already shows that they changed.
	"InUseRequest.External", "InUseRequest.Images", "PasswordChange.Current", "PasswordChange.New",
	// Instead of the keys themselves, the server adds their fingerprints to the audit record.
	"Signer.Keys",
}

// secretField matches the fields whose values must never reach the audit log.
var secretField = regexp.MustCompile(`(Password|Secret|Hash|Headers|WebhookRequest\.URL)$`)

// longField matches the fields whose values are too long for the audit log, which records only their names.
var longField = regexp.MustCompile(`\.(CA|Keys|Map|Description|Readme)$`)

func TestAllChangingCallsAreChecked(t *testing.T) {
	declaration := regexp.MustCompile(`(?s)= Call\[.*?Path: +"(.*?)"(.*?)\}\n`)
	changesNothing := regexp.MustCompile(`Read: +true|AuditLocally`)

	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}

	var declared, listed []string
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		for _, match := range declaration.FindAllStringSubmatch(string(source), -1) {
			if !strings.HasSuffix(file, "_test.go") && !changesNothing.MatchString(match[2]) {
				declared = append(declared, match[1])
			}
		}
	}

	for _, call := range changingCalls {
		listed = append(listed, reflect.ValueOf(call).FieldByName("Path").String())
	}

	slices.Sort(declared)
	slices.Sort(listed)
	if !slices.Equal(declared, listed) {
		t.Errorf("changingCalls has\n%v\nbut the package declares\n%v", listed, declared)
	}
}

func TestAuditLogRecordsEveryField(t *testing.T) {
	for _, call := range changingCalls {
		target := reflect.ValueOf(call).FieldByName("Target")
		request := target.Type().In(0)

		// Each of these edits gets the record of SetPolicy or RemovePolicy.
		if request == reflect.TypeFor[PolicyEdits]() {
			continue
		}

		for _, field := range fieldsOf(request, request.Name()) {
			// Try each field both alone and with all other fields set, because some are audited in only one of these cases.
			isRecorded := recordsField(t, target, field, false) || recordsField(t, target, field, true)

			if isExempt := slices.Contains(unrecorded, field); isRecorded == isExempt {
				t.Errorf("%s: recorded in the audit log: %t; listed in unrecorded: %t; want exactly one to be true",
					field, isRecorded, isExempt)
			}
		}
	}
}

// recordsField reports whether changing a request field changes the call's audit record. It fails the test if the
// record contains the value of a secret field.
func recordsField(t *testing.T, target reflect.Value, field string, fillsOthers bool) bool {
	t.Helper()

	if target.IsNil() {
		return false
	}

	var records [3]string
	for n := range records {
		request := reflect.New(target.Type().In(0)).Elem()
		sample{field, n, fillsOthers}.fill(request, request.Type().Name())
		records[n] = target.Call([]reflect.Value{request})[0].String()
	}

	showsValue := records[1] != records[2]
	if showsValue && secretField.MatchString(field) && strings.Contains(records[2], "value2") {
		t.Errorf("the audit record contains the secret field %s, want its value omitted: %s", field, records[2])
	}

	if secretField.MatchString(field) || longField.MatchString(field) {
		return records[0] != records[1]
	}
	return showsValue
}

// fieldsOf returns the paths of all values in a type, such as TrustRequest.Rule.Issuer.
func fieldsOf(typ reflect.Type, path string) (fields []string) {
	if !hasFields(typ) {
		return []string{path}
	}
	if typ.Kind() != reflect.Struct {
		return fieldsOf(typ.Elem(), path)
	}

	for field := range typ.Fields() {
		fields = append(fields, fieldsOf(field.Type, path+"."+field.Name)...)
	}
	return fields
}

// hasFields reports whether a type is a struct, or a pointer to one or a list of them. A time counts as one value.
func hasFields(typ reflect.Type) bool {
	if typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		return hasFields(typ.Elem())
	}
	return typ.Kind() == reflect.Struct && typ != reflect.TypeFor[time.Time]()
}

// sample describes a request in which one field has its nth example value, or is omitted if n is 0.
type sample struct {
	field       string
	n           int
	fillsOthers bool
}

// fill sets the part of a request that has the given path.
func (s sample) fill(v reflect.Value, path string) {
	n := 1
	if path == s.field {
		n = s.n
	}

	leadsToField := strings.HasPrefix(s.field+".", path+".")
	if n == 0 || (!leadsToField && !s.fillsOthers) {
		return
	}

	text := reflect.ValueOf(fmt.Sprint("value", n))
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		s.fill(v.Elem(), path)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		s.fill(v.Index(0), path)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf(UpstreamSettingNames[0]), text)
	case reflect.Bool:
		v.SetBool(n == 1)
	case reflect.String:
		v.Set(text)
	case reflect.Struct:
		s.fillStruct(v, path, n)
	default:
		v.Set(reflect.ValueOf(n).Convert(v.Type()))
	}
}

func (s sample) fillStruct(v reflect.Value, path string, n int) {
	if !hasFields(v.Type()) {
		v.Set(reflect.ValueOf(time.Unix(int64(n), 0)))
		return
	}

	for field, value := range v.Fields() {
		s.fill(value, path+"."+field.Name)
	}
}

func TestAuditLogOmitsCredentialsInAddresses(t *testing.T) {
	request := TrustRequest{Rule: TrustRule{
		Name: "ci", Issuer: "https://me:tangerine@ci.lan", CA: "PEM", Insecure: true, Claims: []string{"sub=repo:a@main"},
	}}

	if got, want := request.target(), "ci issuer=ci.lan ca claims=sub=repo:a@main insecure"; got != want {
		t.Errorf("audit target = %q, want %q", got, want)
	}
}

func TestTagPatternCannotHideOthersFromTheAuditLog(t *testing.T) {
	request := UpstreamRequest{Name: "hub.lan", Settings: UpstreamSettings{"tags": "v* [a:@]"}}

	if got, want := request.target(), "hub.lan tags=v*,[a:@]"; got != want {
		t.Errorf("audit target = %q, want %q", got, want)
	}
}

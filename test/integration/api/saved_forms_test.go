package api

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/saved"
	"pier/test/kit/testca"
)

// pastedForms returns the forms that a file's content can have inside JSON or a form field.
func pastedForms(text string) (forms []saved.Form) {
	for _, form := range saved.Forms(text) {
		if utf8.Valid(form.Data) {
			forms = append(forms, form)
		}
	}
	return forms
}

// wantStored checks that a document has each text as one whole JSON string.
func wantStored(f *apitest.Fixture, kind, name string, texts ...string) {
	f.Helper()

	document, _, err := f.Nodes[0].State.Document(kind, name)
	f.Must(document, err)

	for _, text := range texts {
		quoted, _ := json.Marshal(text)
		if !bytes.Contains(document.Body, quoted) {
			f.Errorf("the %s %s is stored as %s, want it to have %s", kind, name, document.Body, quoted)
		}
	}
}

func TestPastedSecretsAreStoredLikeCleanOnes(t *testing.T) {
	const secret, address = "0123456789abcdefghijklmnopqrstuvwxyz", "https://a.test/hook"

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		n, root := f.Nodes[0], logIn(f, f.Nodes[0], "root")

		for i, form := range pastedForms(secret) {
			name, pasted, url := form.Name, string(form.Data), string(pastedForms(address)[i].Data)

			hook := client.WebhookRequest{Name: name, URL: &url, Secret: &pasted, Registry: new("a.test")}
			f.Want(f.Admin(client.AddWebhook.Path, hook), 200, "")
			wantStored(f, fsm.KindWebhook, name, address, secret)

			submit(f, n, "/-/webhook/add", root, "name=page-"+name, "url="+url, "secret="+pasted, "registry=a.test")
			wantStored(f, fsm.KindWebhook, "page-"+name, address, secret)

			settings := client.UpstreamSettings{"user": "me", "allow": "a"}
			upstream := client.UpstreamRequest{Name: name + ".test", Settings: settings, Password: pasted}
			f.Want(f.Admin(client.AddUpstream.Path, upstream), 200, "")
			wantStored(f, fsm.KindUpstream, name+".test", secret)

			submit(f, n, "/-/upstream/add", root, "name="+name+".page.test", "user=me", "allow=a", "password="+pasted)
			wantStored(f, fsm.KindUpstream, name+".page.test", secret)

			provider := f.DeadProvider()
			provider.Name, provider.LDAP.BindPassword = name, pasted
			f.Want(f.Admin(client.AddProvider.Path, client.ProviderRequest{Provider: provider}), 200, "")
			wantStored(f, fsm.KindProvider, name, secret)

			own := name + pasted
			if form.Name == "bom" {
				own = strings.Replace(pasted, secret, name+secret, 1)
			}
			f.Want(f.Admin(client.AddRobot.Path, client.RobotRequest{Name: name, Secret: &own}), 200, "")
			f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf(name, name+secret)), 200, "")
		}

		for _, unusable := range []string{" \n", "a\x1b[0m"} {
			hook := client.WebhookRequest{Name: "clean", Secret: &unusable}
			f.Want(f.Admin(client.SetWebhook.Path, hook), 400, "INVALID")
		}
	})
}

func TestPasswordThatNobodyCouldTypeIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		root := logIn(f, f.Nodes[0], "root")

		for _, password := range []string{"\ufeffcorrect horse", "correct horse\n", "correct horse ", "correct\nhorse"} {
			f.Want(f.Admin(client.AddUser.Path, client.UserRequest{Name: "ann", Password: password}), 400, "INVALID")

			fields := []string{"current=root's-password", "password=" + password, "again=" + password}
			f.Seen(submit(f, f.Nodes[0], "/-/account/password", root, fields...), 400, "begin or end with a space")
		}

		latin1 := []byte(`{"name": "ann", "password": "p` + "\xe4" + `ssword-123"}`)
		f.Want(f.Do("POST", client.Prefix+client.AddUser.Path, latin1, f.As("root")), 400, "INVALID")

		truncated := "$2y$05$" + strings.Repeat("a", 52)
		f.Want(f.Admin(client.AddUser.Path, client.UserRequest{Name: "ann", Hash: truncated}), 400, "INVALID")
		f.Want(f.Admin(client.AddUser.Path, client.UserRequest{Name: "ann", Hash: truncated + "a\r\n"}), 200, "")
	})
}

func TestPastedDocumentsAreReadInFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		n, root := f.Nodes[0], logIn(f, f.Nodes[0], "root")
		f.Want(f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "ci", NoSecret: true}), 200, "")

		keys := []string{cosign.NewKey().Public(), cosign.NewKey().Public()}
		for _, form := range pastedForms(keys[0] + keys[1]) {
			f.Want(f.Admin(client.AddSigner.Path, client.Signer{Name: form.Name, Keys: []string{string(form.Data)}}), 200, "")
			submit(f, n, "/-/signer/add", root, "name=page-"+form.Name, "keys="+string(form.Data))

			for _, name := range []string{form.Name, "page-" + form.Name} {
				stored, _, _ := n.State.Document(fsm.KindSigner, name)
				if !strings.Contains(string(stored.Body), keys[0]) || !strings.Contains(string(stored.Body), keys[1]) {
					t.Errorf("the signer %s has the keys %s, want both", name, stored.Body)
				}
			}
		}

		ca := testca.NewCA("ca", time.Hour)
		keySet, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: ca.Key.Public()}}})
		f.Must(keySet, err)

		rule := client.TrustRule{Robot: "ci", Issuer: "https://a.test", Audience: "a.test", AnyJob: true}
		for i, form := range pastedForms(ca.PEM()) {
			rule.Name, rule.CA, rule.Keys = form.Name, string(form.Data), string(pastedForms(string(keySet))[i].Data)
			f.Want(f.Admin(client.AddTrustRule.Path, client.TrustRequest{Rule: rule}), 200, "")

			// A node of the previous version would refuse the logins of such a rule.
			if stored, _, _ := n.State.Document(fsm.KindTrust, rule.Name); bytes.ContainsRune(stored.Body, '\ufeff') {
				t.Errorf("the rule %s is stored with a byte order mark", rule.Name)
			}

			fields := []string{"name=" + form.Name, "url=https://a.test", "registry=a.test", "ca=" + rule.CA}
			f.Seen(submit(f, n, "/-/webhook/add", root, fields...), 200)
		}

		rule.Name, rule.CA = "leak", ca.PEM()+ca.KeyPEM()
		f.Want(f.Admin(client.AddTrustRule.Path, client.TrustRequest{Rule: rule}), 400, "INVALID")
	})
}

func TestEveryFormOfARequestBodyIsAccepted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.PushImage(f.Nodes[0], "team/app", "1", "")
		f.User("root")
		root := logIn(f, f.Nodes[0], "root")

		// The README has a byte order mark of its own, as if it had been read from a file.
		for _, form := range saved.Forms(`{"repository": "team/app", "readme": "\ufeff# Résumé\r\n"}`) {
			path := client.Prefix + client.SetRepository.Path + "?repository=team/app"
			f.Want(f.Do("POST", path, form.Data, f.As("root")), 200, "")
			f.See(f.Nodes[0], "/team/app?tab=readme", 200, root, ">Résumé</h")
		}
	})
}

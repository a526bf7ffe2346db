package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newSigner() *cobra.Command {
	o := &controlOptions{}
	return o.group("signer", "Manage the public keys that verify signatures",
		"  pier signer add release --key cosign.pub\n  pier policy set 'prod/**' --signers release",
		newSignerPut(o, client.AddSigner, "added", &cobra.Command{
			Use: "add NAME", Short: "Add a signer", Example: "  pier signer add release --key cosign.pub",
		}),
		newSignerPut(o, client.SetSigner, "changed", &cobra.Command{
			Use: "set NAME", Short: "Replace all keys of a signer",
			Long:    "A signature of any key counts. To replace a key, keep the old one until all images have a new signature.",
			Example: "  pier signer set release --key old.pub --key new.pub",
		}),
		&cobra.Command{
			Use: "ls", Short: "List the signers", Args: cobra.NoArgs, Example: "  pier signer ls",
			RunE: fetch(o, client.ListSigners, printSigners),
		},
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a signer that no policy names", Args: cobra.ExactArgs(1),
			Example: "  pier signer rm release",
			RunE: act(o, client.RemoveSigner, func(args []string) (client.NameRequest, string) {
				return client.NameRequest{Name: args[0]}, "removed the signer " + args[0]
			}),
		},
	)
}

// newSignerPut completes a command that sends the keys of a signer.
func newSignerPut(
	o *controlOptions, c client.Call[client.Signer, client.Signer], done string, cmd *cobra.Command,
) *cobra.Command {
	files := cmd.Flags().StringArray("key", nil, "file with a public key (PEM, ECDSA P-256); up to 10 times")
	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(*files) == 0 {
			return usageError("add --key with the file of a public key, such as cosign.pub")
		}
		in := client.Signer{Name: args[0]}
		for _, file := range *files {
			key, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			if strings.Contains(string(key), "PRIVATE KEY") { // it must not leave this machine
				return usageError("%s has a private key; use the public key, such as cosign.pub", file)
			}
			in.Keys = append(in.Keys, string(key))
		}
		_, err := call(cmd, o, c, in, func(w io.Writer, s client.Signer) {
			fmt.Fprintf(w, "%s the signer %s with %s\n", done, s.Name, counted(len(s.Keys), "key"))
		})
		return err
	}
	return cmd
}

func printSigners(w io.Writer, signers []client.Signer) {
	fmt.Fprintln(w, "NAME\tKEYS\tPOLICIES")
	for _, s := range signers {
		var keys []string
		for _, f := range s.Fingerprints {
			keys = append(keys, shortDigest("sha256:"+f))
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", s.Name, strings.Join(keys, " "), cmp.Or(strings.Join(s.Policies, " "), "none"))
	}
}

func newVerify() *cobra.Command {
	o := &controlOptions{}
	cmd := &cobra.Command{
		Use: "verify IMAGE", Short: "Show which signers have signed an image", Args: cobra.ExactArgs(1),
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. The exit code is 1 if no signer has signed the image, or\n" +
			"if a policy demands a signature that is missing.",
		Example: "  pier verify prod/api:1.4",
		RunE: func(cmd *cobra.Command, args []string) error {
			i := parseImage(args[0])
			if i.tag == "" && i.digest == "" {
				return usageError("%s: name a tag or a digest, such as %s:1.2", i, i)
			}
			in := client.ImageRequest{Repository: i.repo, Tag: i.tag, Digest: i.digest}
			v, err := call(cmd, o, client.Verify, in, func(w io.Writer, v client.Verification) {
				fmt.Fprintf(w, "%s (%s) %s\n", i, shortDigest(v.Digest), signedBy(v))
				if len(v.Missing) > 0 {
					fmt.Fprintf(w, "the policy of %s demands a signature of %s\n", v.Policy, strings.Join(v.Missing, " and "))
				}
			})
			return exitUnless(len(v.Signers) > 0 && len(v.Missing) == 0, 1, err)
		},
	}
	o.addFlags(cmd)
	return cmd
}

// signedBy returns the end of a sentence about an image, such as "is signed by release".
func signedBy(v client.Verification) string {
	switch {
	case len(v.Signers) > 0:
		return "is signed by " + strings.Join(v.Signers, " and ")
	case v.UnknownKey:
		return "is signed with an unknown key"
	}
	return "has no signature"
}

// printUnsigned lists the tags that a policy would refuse to serve.
func printUnsigned(w io.Writer, e client.PolicyEffect) {
	if e.Checked == 0 {
		return
	}
	fmt.Fprintf(w, "%s could not be pulled\n", ofTags(e.Blocks, e.Checked, e.Incomplete))
	for _, t := range e.Unsigned {
		fmt.Fprintf(w, "  %s:%s %s", t.Repository, t.Tag, signedBy(t.Verification))
		if len(t.Signers) > 0 {
			fmt.Fprintf(w, ", but not by %s", strings.Join(t.Missing, " and "))
		}
		fmt.Fprintln(w)
	}
}

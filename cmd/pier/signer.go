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
			RunE: runQuery(o, client.ListSigners, printSigners),
		},
		&cobra.Command{
			Use: "rm NAME", Short: "Remove a signer that no policy names", Args: cobra.ExactArgs(1),
			Example: "  pier signer rm release",
			RunE: runAction(o, client.RemoveSigner, func(args []string) (client.NameRequest, string) {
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
		_, err := callAndPrint(cmd, o, c, in, func(w io.Writer, s client.Signer) {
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

package policy

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/cafile"
	"pier/internal/pattern"
)

const signerNamespaceHelp = "namespace whose owners manage the signer (default for an owner: their own)"

// newSigner returns the `pier policy signer` command.
func newSigner() *cobra.Command {
	s := &cli.Session{}

	return s.Group("signer", "Manage the public keys that verify signatures",
		"  pier policy signer add release --key cosign.pub\n  pier policy set 'prod/**' --signers release",
		newSignerAdd(s), newSignerSet(s), newSignerList(s), newSignerRemove(s))
}

func newSignerAdd(s *cli.Session) *cobra.Command {
	return newSignerPut(s, client.AddSigner, "added", &cobra.Command{
		Use:     "add NAME",
		Short:   "Add a signer",
		Example: "  pier policy signer add release --key cosign.pub",
	})
}

func newSignerSet(s *cli.Session) *cobra.Command {
	return newSignerPut(s, client.SetSigner, "changed", s.AsksFirst(&cobra.Command{
		Use:   "set NAME",
		Short: "Replace all keys of a signer",
		Long: "A signature made with any of the signer's keys is accepted. To rotate a key, keep the old one in the\n" +
			"list until all images are signed with the new one.",
		Example: "  pier policy signer set release --key old.pub --key new.pub",
	}))
}

func newSignerList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the signers",
		Example: "  pier policy signer ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListSigners, printSigners),
	}
}

func newSignerRemove(s *cli.Session) *cobra.Command {
	var namespace string

	cmd := &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a signer that no policy uses",
		Example: "  pier policy signer rm release",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.RemoveSigner, func(args []string) (client.NameRequest, string) {
			name := signerIn(namespace, args[0])
			return client.NameRequest{Name: name}, "removed the signer " + name
		}),
	}
	cmd.Flags().StringVar(&namespace, "namespace", "", signerNamespaceHelp)

	return s.AsksAbout(signerRemoval, cmd)
}

// signerIn returns the full name of a signer in a namespace, which may be empty.
func signerIn(namespace, name string) string {
	if namespace == "" {
		return name
	}

	prefix := strings.TrimSuffix(namespace, "/**") + "/"
	return prefix + strings.TrimPrefix(name, prefix)
}

// newSignerPut gives cmd the flags and behavior that `pier policy signer add` and `pier policy signer set` share. verb
// describes the change in the past tense, such as "added".
func newSignerPut(
	s *cli.Session, call client.Call[client.Signer, client.Signer], verb string, cmd *cobra.Command,
) *cobra.Command {
	files := cmd.Flags().StringArray("key", nil,
		"file with a public key (PEM; ECDSA P-256 or RSA); repeatable, up to 10 keys")
	namespace := cmd.Flags().String("namespace", "", signerNamespaceHelp)

	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		keys, err := readPublicKeys(*files)
		if err != nil {
			return err
		}

		if call.Path == client.SetSigner.Path {
			lookUp := func() (cli.Effect, error) { return keyReplacement(s, args[0], keys) }
			if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
				return err
			}
		}

		request := client.Signer{Name: args[0], Namespace: *namespace, Keys: keys}
		_, err = s.CallAndPrint(call, request, func(w io.Writer, signer client.Signer) {
			fmt.Fprintf(w, "%s the signer %s with %s\n", verb, signer.Name, cli.Counted(len(signer.Keys), "key"))
		})
		return err
	}

	return cmd
}

// readPublicKeys returns the contents of the files that the --key flags name. At least one file is required.
func readPublicKeys(files []string) ([]string, error) {
	if len(files) == 0 {
		return nil, cli.UsageError("add --key with the path of a public key file, such as cosign.pub")
	}

	var keys []string
	for _, file := range files {
		blocks, err := cafile.ReadFile(file)
		if err != nil {
			return nil, err
		}

		// This check can't be left to the node, because a private key must never leave this machine.
		if slices.ContainsFunc(blocks, cafile.Block.IsPrivate) {
			return nil, cli.UsageError("%s has a private key; use the public key, such as cosign.pub", file)
		}

		keys = append(keys, cafile.Format(blocks))
	}

	return keys, nil
}

func printSigners(w io.Writer, signers []client.Signer) {
	cli.Header(w, "NAME\tKEYS\tPOLICIES")
	for _, s := range signers {
		var keys []string
		for _, f := range s.Fingerprints {
			keys = append(keys, cli.ShortDigest("sha256:"+f))
		}
		cli.Row(w, s.Name, strings.Join(keys, " "), cmp.Or(strings.Join(s.Policies, " "), "none"))
	}
}

// findSigner returns the signer that an argument names. The owner of a single namespace may leave out its prefix.
func findSigner(s *cli.Session, arg string) (client.Signer, error) {
	name, err := fullSignerName(s, arg)
	if err != nil {
		return client.Signer{}, err
	}

	return s.FindListed(client.ListSigners, "signer", name, func(signer client.Signer) string { return signer.Name })
}

// fullSignerName returns the name of the signer that the node will change. Owners also see the administrators' signers,
// but a short name always means their own.
func fullSignerName(s *cli.Session, arg string) (string, error) {
	name := signerIn(s.Cmd.Flag("namespace").Value.String(), arg)
	if strings.Contains(name, "/") {
		return name, nil
	}

	// This call lists no namespaces for an administrator.
	access, err := s.Call(client.ListAccess, client.None{})
	if err != nil || len(access.Namespaces) == 0 {
		return name, err
	}

	outermost := pattern.Namespace(access.Namespaces[0])
	for _, other := range access.Namespaces {
		if !outermost.Includes(pattern.Namespace(other)) {
			return "", cli.UsageError("you own both %s and %s; choose one with --namespace", outermost, other)
		}
	}

	return signerIn(string(outermost), name), nil
}

func signerRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	signer, err := findSigner(s, args[0])
	if err != nil {
		return cli.Effect{}, err
	}
	if len(signer.Policies) > 0 {
		return cli.Effect{}, fmt.Errorf("the policy of %s requires the signer %s; change the policy first",
			signer.Policies[0], signer.Name)
	}

	return cli.Effect{
		Summary:  fmt.Sprintf("the signer %s would be removed with %s", signer.Name, cli.Counted(len(signer.Keys), "key")),
		Question: cli.AskToRemove,
		Changes:  cli.Removes("signer", signer.Name),
	}, nil
}

// keyReplacement describes `pier policy signer set`, which can block images if it drops a key that a policy relies on.
func keyReplacement(s *cli.Session, name string, keys []string) (cli.Effect, error) {
	signer, err := findSigner(s, name)
	if err != nil {
		return cli.Effect{}, err
	}

	kept := pemContents(keys)
	dropped := slices.DeleteFunc(pemContents(signer.Keys), func(key string) bool { return slices.Contains(kept, key) })

	change := cli.Effect{
		Summary: fmt.Sprintf("the signer %s would lose %d of %s", name, len(dropped), cli.Counted(len(signer.Keys), "key")),
		Changes: cli.Alters("signer", signer.Name),
	}
	if len(dropped) > 0 && len(signer.Policies) > 0 {
		change.Summary += "\nimages in " + strings.Join(signer.Policies, ", ") +
			" would be blocked unless they are signed with one of the keys that you have named"
		change.Question = "Replace the keys?"
	}

	return change, nil
}

// pemContents returns the content of each PEM block in the texts, so that keys compare equal however they are laid out.
func pemContents(texts []string) []string {
	blocks, _ := cafile.Blocks(strings.Join(texts, "\n")) // The node and readPublicKeys have checked the texts.

	var contents []string
	for _, block := range blocks {
		contents = append(contents, string(block.Bytes))
	}

	return contents
}

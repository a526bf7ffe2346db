package upstream

import (
	"errors"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// confirmReaders says who gains access to the images that an upstream's credentials can read, and asks before those
// become public. A dry run may always proceed.
func confirmReaders(s *cli.Session, request client.UpstreamRequest) (proceed bool, err error) {
	preview := client.UpstreamReadersRequest{Steps: []client.UpstreamStep{request.Preview()}}
	gains, err := s.Client().UpstreamReaders(s.Context(), preview)

	unknown, isUnknown := errors.AsType[*client.ReadersUnknownError](err)

	var effect cli.Effect
	switch {
	case isUnknown:
		effect.Summary = err.Error()
		if _, isInteractive := cli.Terminal(s.Cmd); isInteractive || unknown.HasUser {
			effect.Question = "Continue?"
		}
	case err != nil:
		cli.NameFlag(s.Cmd, err)
		return false, err
	case len(gains) == 0:
		return true, nil
	default:
		readers := gains[0].Readers()
		effect.Summary = readers.Describe(gains[0].Name)
		if readers.IsPublic() {
			effect.Question = cli.AskToPublish
		}
	}

	if effect.Question != "" && !s.DryRun && !s.Confirmed() {
		return s.Confirm(effect)
	}

	s.PrintDetails(cli.Effect{Details: []string{effect.Summary}})
	return true, nil
}

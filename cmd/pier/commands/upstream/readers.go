package upstream

import (
	"pier/api/client"
	"pier/cmd/pier/cli"
)

// confirmReaders says who gains access to the private images that an upstream may serve, and asks before those
// become public. A dry run may always proceed.
func confirmReaders(s *cli.Session, request client.UpstreamRequest) (proceed bool, err error) {
	preview := client.UpstreamReadersRequest{Steps: []client.UpstreamStep{request.Preview()}}
	gains, err := s.Call(client.PreviewUpstreamReaders, preview)
	if err != nil {
		return false, err
	}
	if len(gains) == 0 {
		return true, nil
	}

	readers := gains[0].Readers()
	effect := cli.Effect{Summary: readers.Describe(gains[0].Name)}
	if readers.IsPublic() {
		effect.Question = cli.AskToPublish
	}

	if effect.Question != "" && !s.DryRun && !s.Confirmed() {
		return s.Confirm(effect)
	}

	s.PrintDetails(cli.Effect{Details: []string{effect.Summary}})
	return true, nil
}

package cli

import (
	"cmp"
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

const maxAssistantResults = 100_000

func (a *app) askCommand() *cli.Command {
	return &cli.Command{
		Name: "ask", ArgsUsage: "QUESTION...",
		Usage: "answer a question with a pipeline that a language model writes",
		Description: `Sends the question and the names and types of the collections' fields to the
OpenAI-compatible endpoint in --ask-url. Validates the model's pipeline, shows it with its
estimated cost on standard error, and runs it read-only (see docs/assistants.md). A valid pipeline
can still be wrong, so read it. The default --timeout is 2m.

Examples:
  idb ask "Which five countries have the most cities?" --ask-url http://127.0.0.1:8080/v1
  idb ask "Open orders per customer" --collection orders --send-values -o table`,
		Flags: clientFlags(outputFlag("json", "table", "csv"),
			&cli.StringFlag{Name: "ask-url", Usage: "`URL`: base URL of the endpoint (IDB_ASK_URL)"},
			&cli.StringFlag{Name: "ask-model", Usage: "`NAME`: name of the model (IDB_ASK_MODEL)"},
			&cli.StringFlag{Name: "ask-key-file", Usage: "`FILE`: file with the API key (IDB_ASK_KEY_FILE)"},
			&cli.StringSliceFlag{Name: "collection", Usage: "`NAME`: a collection to describe to the model (repeatable)", DefaultText: "all"},
			&cli.BoolFlag{Name: "send-values", Usage: "also send stored values: enumerations, ranges, keys and error messages"},
			&cli.UintFlag{Name: "limit", Value: 100, Usage: "`N`: maximum number of results"},
			&cli.DurationFlag{Name: "max-cost", Value: assist.DefaultMaxCost, Usage: "`DURATION`: reject a pipeline that needs more server time"},
			&cli.BoolFlag{Name: "dry-run", Usage: "print the pipeline instead of running it"}),
		Action: a.askModel,
	}
}

// resultLimit returns --limit of the commands for assistants, which always have one.
func resultLimit(c *cli.Context) (int, error) {
	n := c.Uint("limit")
	if n == 0 || n > maxAssistantResults {
		return 0, exit.Usagef("%s: --limit %d: must be from 1 to %d", c.Command.HelpName, n, maxAssistantResults)
	}
	return int(n), nil
}

func (a *app) askModel(c *cli.Context) (err error) {
	setting := func(key string) string { return cmp.Or(c.String(key), a.getenv(variableName(key))) }
	endpoint := assist.Endpoint{URL: setting("ask-url"), Model: setting("ask-model"), KeyFile: setting("ask-key-file")}
	q := assist.Question{
		Text: strings.Join(c.Args().Slice(), " "), Collections: c.StringSlice("collection"),
		SendValues: c.Bool("send-values"), DryRun: c.Bool("dry-run"), MaxCost: c.Duration("max-cost"), OnProposal: a.showProposal,
	}
	if q.MaxResults, err = resultLimit(c); err != nil {
		return err
	}
	if q.MaxCost <= 0 {
		return exit.Usagef("idb ask: --max-cost %v: must be greater than 0", q.MaxCost)
	}
	limit, err := a.timeout(c, assist.DefaultTimeout)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		answer, err := assist.Ask(ctx, db, endpoint, q)
		if err != nil {
			return err
		}
		return a.printAnswer(c, answer)
	})
}

func (a *app) showProposal(p assist.Proposal) {
	cost := "withheld by an access policy"
	if p.CostKnown {
		cost = microsText(uint64(p.Cost.Microseconds()))
	}
	a.say("pipeline on %s: %s\nestimated cost: %s", p.Collection, doc.Form2.AppendJSON(nil, p.Pipeline), cost)
}

func (a *app) printAnswer(c *cli.Context, answer *assist.Answer) error {
	results := answer.Results
	if c.Bool("dry-run") {
		proposal, err := doc.Form2.Marshal(client.D{"collection": answer.Collection, "pipeline": answer.Pipeline})
		if err != nil {
			return err
		}
		results = []client.Raw{proposal}
	}
	if err := cmp.Or(a.columns(c.String("output"), results), a.out.Flush()); err != nil {
		return err
	}
	switch {
	case answer.Truncated != "":
		a.say("truncated at %s (raise --limit, or run the pipeline with idb aggregate)", answer.Truncated)
	case len(results) == 0:
		a.say("no results")
	}
	return nil
}

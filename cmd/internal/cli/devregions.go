package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/delay"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
)

const (
	maxDevRegions = 5
	// regionPorts is the distance between the first ports of two regions.
	regionPorts = 100
)

var devRegionName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,29}$`)

// devRegionNames checks --regions and --delay. It returns no names for a single cluster.
func devRegionNames(c *cli.Context) ([]string, error) {
	if !c.IsSet("regions") {
		if c.IsSet("delay") {
			return nil, exit.Usagef("idb dev: --delay needs --regions")
		}
		return nil, nil
	}
	names := strings.Split(c.String("regions"), ",")
	distinct := len(slices.Compact(slices.Sorted(slices.Values(names))))
	invalid := slices.ContainsFunc(names, func(name string) bool { return !devRegionName.MatchString(name) })
	switch {
	case invalid || distinct != len(names) || distinct < 2 || distinct > maxDevRegions:
		return nil, exit.Usagef("idb dev: --regions %s: expected 2 to %d different lowercase names, such as eu,us", c.String("regions"), maxDevRegions)
	case c.Duration("delay") < 0 || c.Duration("delay") > 500*time.Millisecond:
		return nil, exit.Usagef("idb dev: --delay %v: expected a round trip from 0 to 500ms", c.Duration("delay"))
	case c.Int("port")+regionPorts*len(names) > 65535:
		return nil, exit.Usagef("idb dev: --port %d: each region needs %d ports below 65536", c.Int("port"), regionPorts)
	}
	return names, nil
}

// devRegion is one of the clusters of idb dev --regions.
type devRegion struct {
	name    string
	cluster *node.Dev
	db      *client.DB
	proxies []*delay.Proxy // through which the other regions reach each node
}

// devRegions are clusters in one process, each of which pulls all collections from every other.
type devRegions struct {
	regions []*devRegion
	fatal   chan error
	done    chan struct{}
}

func (a *app) runDevRegions(c *cli.Context, names []string, cfg node.DevConfig, log hclog.Logger, kept string) error {
	cfg.Node.FitMemory(len(names)*max(cfg.Nodes, 1), log)
	d := &devRegions{fatal: make(chan error, len(names)), done: make(chan struct{})}
	if err := d.start(c.Context, names, cfg, c.Duration("delay"), log); err != nil {
		return exit.With(exit.Start, errors.Join(err, a.shutdown(d)))
	}
	a.say("idb dev: ready: %d linked clusters, %v apart (round trip), data in %s (%s)\n", len(names), c.Duration("delay"), cfg.Dir, kept)
	for _, r := range d.regions {
		a.say("  %s: --addr '%s'   %s   %s", r.name, r.cluster.URL(), r.cluster.MongoURL(), r.cluster.DashboardURL())
	}
	a.say("\n  Every collection replicates. To provoke a conflict, see docs/links.md.\n  Ctrl-C ends it")
	return a.serveDev(c, d)
}

func (d *devRegions) start(ctx context.Context, names []string, base node.DevConfig, roundTrip time.Duration, log hclog.Logger) error {
	for i, name := range names {
		cfg := base
		if cfg.Dir = filepath.Join(base.Dir, name); cfg.Port != 0 {
			cfg.Port += regionPorts * i
		}
		if err := d.add(ctx, name, cfg, roundTrip, log.Named(name)); err != nil {
			return fmt.Errorf("region %s: %w", name, err)
		}
	}
	for _, source := range d.regions {
		for _, target := range d.regions {
			if target == source {
				continue
			}
			spec := client.LinkSpec{SourceName: source.name, TargetName: target.name, All: true}
			for _, proxy := range source.proxies {
				spec.Source.Addresses = append(spec.Source.Addresses, proxy.Addr())
			}
			if err := target.db.LinkFrom(ctx, source.db, source.name, spec); err != nil {
				return fmt.Errorf("link from %s to %s: %w", source.name, target.name, err)
			}
		}
	}
	return nil
}

func (d *devRegions) add(ctx context.Context, name string, cfg node.DevConfig, roundTrip time.Duration, log hclog.Logger) error {
	cluster, err := node.StartDev(ctx, cfg, log)
	if err != nil {
		return err
	}
	r := &devRegion{name: name, cluster: cluster}
	d.regions = append(d.regions, r)
	go func() {
		select {
		case err := <-cluster.Fatal():
			d.fatal <- fmt.Errorf("region %s: %w", name, err)
		case <-d.done:
		}
	}()
	for _, addr := range cluster.Addrs() {
		proxy, err := delay.Listen("127.0.0.1:0", addr, roundTrip/2, roundTrip/2)
		if err != nil {
			return err
		}
		r.proxies = append(r.proxies, proxy)
	}
	r.db, err = client.Dial(ctx, cluster.URL(), client.WithName(ownName))
	return err
}

func (d *devRegions) Fatal() <-chan error { return d.fatal }

func (d *devRegions) Shutdown(ctx context.Context) (err error) {
	close(d.done)
	for _, r := range d.regions {
		if r.db != nil {
			_ = r.db.Close() // it never fails
		}
		for _, proxy := range r.proxies {
			proxy.Close()
		}
		err = errors.Join(err, r.cluster.Shutdown(ctx))
	}
	return err
}

"""Compares Quipu with Redis, NATS, etcd and mosquitto. Each round starts every system with no
data, measures its maximum throughput, and then its latency at each lower offered rate."""

import math
import os
import statistics
from pathlib import Path

from bench.common.options import make_parser, names_from, positive
from bench.common.results import Results, interleave, print_table
from bench.common.workspace import DIR, log
from bench.compare import latency_plot
from bench.compare.systems import CA, SYSTEMS, Peer, create_certificate, install_peers

# Title, the report's field for the throughput, and the prefix of its fields for the latency.
WORKLOADS = {
    "publish": ("Publish, until acknowledged", "acks_per_s", "ack"),
    "chat": ("Chat of 1,000 users, until delivered", "delivered_per_s", "delivery"),
}
DEFAULT_SYSTEMS = "quipu,quipu+tls,nats-fsync,nats,redis-wait,redis,etcd,mosquitto,mosquitto+tls"
WARMUP_MS_PER_S = 200
CLOSED_LOOP = 0     # as an offered rate


def measure_system(name, number, args, results):
    system, tls = SYSTEMS[name.removesuffix("+tls")], name.endswith("+tls")
    labels = dict(system=name, title=system.title + (", TLS" if tls else ""), round=number,
                  version=system.version(), durability=system.durability, cpus=os.cpu_count())

    def measure(workload, offered, seconds):
        _, throughput, latency = WORKLOADS[workload]
        os.sync()   # the previous run must not leave its writes to this one
        report = run_load(workload, seconds, "--warmup", WARMUP_MS_PER_S * min(seconds, 5),
                          *(["--rate", offered] if offered else []), *(["--ca", CA] if tls else []))
        results.add(**labels, workload=workload, offered=offered, seconds=seconds,
                    per_s=report[throughput], p50_ms=report[f"{latency}_p50_us"] / 1000,
                    p99_ms=report[f"{latency}_p99_us"] / 1000,
                    server_cpu_us=report["server_cpu_us_per_message"],
                    client_cpu_us=report["client_cpu_us_per_message"])
        return report[throughput]

    with system.start(tls) as run_load:
        for workload in system.workloads:
            maximum = measure(workload, CLOSED_LOOP, args.seconds)
            for offered in getattr(args, f"{workload}_rates"):
                if offered < maximum and number <= args.curve_rounds:
                    measure(workload, offered, args.curve_seconds)


def print_summary(results, workload):
    rows = []
    for title in results.distinct("title", workload=workload):
        match = dict(title=title, workload=workload, offered=CLOSED_LOOP)
        rows.append([title, *(results.values(f, **match)[0] for f in ("version", "durability")),
                     results.median_and_range("per_s", **match),
                     *(results.median(field, **match)
                       for field in ("p50_ms", "p99_ms", "server_cpu_us", "client_cpu_us"))])
    print_table([WORKLOADS[workload][0], "Version", "Durability at the ack", "Per second (range)",
                 "p50 (ms)", "p99 (ms)", "Server CPU (µs)", "Client CPU (µs)"], rows)


def curve(results, field, **match):
    """Returns (offered rate, median latency) pairs. A round whose maximum throughput was below
    the rate counts as an infinite latency, so that the median does not favor the good rounds."""
    samples = {offered: results.values(field, offered=offered, **match)
               for offered in sorted(results.distinct("offered", **match)) if offered}
    rounds = max(map(len, samples.values()), default=0)
    medians = [(offered, statistics.median(values + [math.inf] * (rounds - len(values))))
               for offered, values in samples.items()]
    return [point for point in medians if point[1] < math.inf]


def draw(results, path):
    panels = {f"{WORKLOADS[workload][0]}: {percentile}":
              {title: points for title in results.distinct("title")
               if (points := curve(results, f"{percentile}_ms", title=title, workload=workload))}
              for workload in results.distinct("workload") for percentile in ("p50", "p99")}
    panels = {title: lines for title, lines in panels.items() if lines}
    if panels:
        caption = (f"Open loop, 256-byte messages, medians across rounds. All servers and clients "
                   f"share {results.rows[0]['cpus']} cores. A line ends at the last tested rate "
                   f"below saturation.")
        legend = {row["title"]: row["durability"] for row in results.rows}
        path.write_text(latency_plot.render(panels, legend, caption))
        log(f"the plot is in {path}")


def rates(text):
    return [] if text == "none" else [positive(rate) for rate in text.split(",")]


def main(options):
    parser = make_parser("compare", __doc__, rounds=(5, "runs of each system"),
                         seconds=(10, "duration of each run at maximum throughput"),
                         curve_rounds=(5, "rounds that also measure the offered rates"),
                         curve_seconds=(5, "duration of each run at an offered rate"))
    parser.add_argument("--systems", default=DEFAULT_SYSTEMS,
                        type=names_from([name + tls for name in SYSTEMS for tls in ("", "+tls")]),
                        help=f"from {', '.join(SYSTEMS)}; append +tls for TLS clients")
    for workload, default in (("publish", "1000,4000,16000,32000,64000,96000,128000"),
                              ("chat", "1000,4000,8000,16000,24000,32000")):
        parser.add_argument(f"--{workload}-rates", type=rates, default=default, metavar="N,...",
                            help="offered messages per second, or none")
    parser.add_argument("--results", type=Path, default=f"{DIR}.compare.jsonl", metavar="FILE",
                        help="raw results; the plot gets the same name with the suffix .svg")
    parser.add_argument("--redraw", action="store_true",
                        help="measure nothing; print and plot the saved results")
    args = parser.parse_args(options)
    if args.redraw and not args.results.exists():
        parser.error(f"cannot redraw {args.results}: the file does not exist")

    results = Results(args.results, keep=args.redraw)
    if not args.redraw:
        if any(isinstance(SYSTEMS[name.removesuffix("+tls")], Peer) for name in args.systems):
            install_peers()
        create_certificate()
        for number, name in interleave(args.systems, args.rounds):
            measure_system(name, number, args, results)
    for workload in results.distinct("workload"):
        print_summary(results, workload)
    draw(results, args.results.with_suffix(".svg"))

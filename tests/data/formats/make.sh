#!/usr/bin/env bash
# Makes the sample of a feature level. Run it once for each level, with the program that was released with that level:
#   tests/data/formats/make.sh PROGRAM LEVEL
# It takes a few minutes, needs curl, Python and faketime, and writes four files beside itself:
#   level-N.tar.gz         a node's data directory, with records of every kind
#   level-N.json           the tokens that the node issued, and its last answers to commands that only read
#   level-N.feed.jsonl     the rows of its feed, which no reader has acknowledged
#   level-N.digests.json   the digests of its shards
set -euo pipefail
program=$(realpath "$1")
sample=$(cd "$(dirname "$0")" && pwd)/level-$2
[ ! -e "$sample.tar.gz" ] || { echo "$sample.tar.gz exists, and a released sample must not change" >&2 && exit 1; }
work=$(mktemp -d) node=
trap '[ -z "$node" ] || kill -9 $node; rm -rf "$work"' EXIT
cd "$work"
export ANDANTE_ADDR=127.0.0.1:7490

# The variables that set the program's clock back, if any.
clock=()
andante() { env "${clock[@]}" "$program" "$@" --json; }
quietly() { andante "$@" >/dev/null; }

# Prints the value of a Python expression, in which `it` is the JSON on standard input.
pick() { python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }

start() {
    # With so few entries between snapshots, the sample has both snapshots and shortened logs.
    env "${clock[@]}" "$program" node --data-dir data --grpc $ANDANTE_ADDR --http 127.0.0.1:7491 --peer 127.0.0.1:7492 \
        --shards 2 --set settings.snapshot_every_entries=20 "$@" >log 2>&1 &
    node=$!
    until curl -sf --noproxy '*' http://127.0.0.1:7491/readyz >/dev/null; do kill -0 $node && sleep 0.1; done
}

stop() {
    kill "-$1" $node
    wait $node 2>/dev/null || [ "$1" = KILL ]
    node=
}

create() {
    quietly campaign create "$1" --track "t-$1,u-$1" --end +365d --budget-micros 9000000000000000 --price-micros 1000 "${@:2}"
}

# Asks for a slate that the campaign's track just misses.
score() { andante score --listener anna --surface radio --market DE --candidate "a:2,b:1.01,t-$1:1" --slate-length 2 "${@:2}"; }

# Repeats a command until it prints something. The first requests only wake a campaign.
first_of() {
    local printed
    for _ in $(seq 300); do
        printed=$("$@")
        [ -z "$printed" ] || { echo "$printed" && return; }
        sleep 0.2
    done
    echo "no result from: $*" >&2 && return 1
}

try_slate() { score "$@" | pick '"".join(track["placement"]["token"] for track in it["tracks"] if track["placement"])'; }
try_offer() { score "$1" --offers --arm 7 | pick '"".join(offer["quote"] for offer in it["offers"])'; }
place() { first_of try_slate "$1"; }
# A slate for a listener whose history is empty. The book then records no play for the frequency cap.
try_with_history() { echo '{"history": {"campaigns": [], "times_ms": []}}' | try_slate "$1" --file -; }
claim() { andante claim "$(first_of try_offer "$1")" "${@:2}" | pick 'it["results"][0]["placement"]["token"]'; }
barred_tracks() { andante campaign get "$1" | pick 'it["campaign"].get("barred_tracks", "")'; }
last_closed_day() { andante owner get "$1" | pick 'it["owner"]["last_closed_day"]'; }
roundings() { andante owner journal "$1" | pick '*[entry["id"] for entry in it["entries"] if entry["event"] == "rounding"]'; }
all_closed() { andante campaign get "$1" | pick '"" if it["campaign"]["ledger"]["open_allowances"] else "closed"'; }

# Runs a command about one token, and checks the status in its answer. The status of a late play ends with _LATE.
expect() {
    local status
    status=$(andante "${@:2}" | pick '"".join(r["status"] + ("_LATE" if r.get("late") else "") for r in it["results"])')
    [ "$status" = "$1" ] || { echo "$status instead of $1 from: ${*:2}" >&2 && return 1; }
}
stream() { expect "$1" outcome "$2" --kind stream --length 60s "${@:3}"; }

# The first run is 70 days in the past, so that a later one can close its month for the owner `west`. The command
# `faketime` does not forward signals, so the program loads its library directly.
clock=("LD_PRELOAD=$(faketime -m now printenv LD_PRELOAD)" FAKETIME=-70d FAKETIME_DONT_FAKE_MONOTONIC=1)
closed_month=$(env "${clock[@]}" date -u +%Y-%m)
start
# The sample has only one listener, so its campaigns get no frequency cap by default.
quietly cluster settings --set frequency_cap=0
# The cluster keeps the feed's rows only for readers that exist.
quietly feed read invoices
printf 'track_id,title,artist,owner\nt-past,First Title,Cy Holm,west\nw-1,Dune,Cy Holm,west\nw-2,Reef,Cy Holm,west\n' >west.csv
quietly track import west.csv
create past --owner west --display-name "First Name"
for _ in 1 2; do stream BILLED "$(claim past)"; done
quietly campaign pause past
quietly adjust note-0 --owner west --charge 3.00 --reason "lost plays"
stop TERM
clock=()

# In the second run, allowances close and are forgotten soon, so that their tokens move to the campaign's tail.
start --set settings.allowance_life_max_ms=10000
quietly server confirm-clock
quietly cluster settings --set currency=EUR --set promoted_share=0.75 --set close_grace_ms=1000 --set retry_window_ms=1000
create late --owner indie --hold 10s --late-window 35d
punctual=$(claim late)
stream BILLED "$punctual"
late=$(claim late)
reversed=$(claim late)
unreported=$(claim late)
quietly campaign pause late
first_of all_closed late >/dev/null
# No command shows that an allowance is forgotten. That takes the retry window and the skew margin, which are 6 seconds.
sleep 10
stream BILLED_LATE "$reversed"
expect RECORDED outcome "$punctual" --kind save
first_of last_closed_day west >/dev/null
first_of roundings west >/dev/null
# A new leader closes nothing during its grace. With the longest one, a test finds the tokens as they are left here, even
# years later.
quietly cluster settings --set close_grace_ms=600000 --set retry_window_ms=600000
stop TERM

start
for name in running paused ended; do
    create $name --owner label --tag team=a --hold 1h --frequency-cap 200
done
for _ in $(seq 30); do
    stream BILLED "$(place running)"
    stream BILLED "$(place paused)"
done
open=$(place running)
settled=$(place running)
stream BILLED "$settled"
quietly campaign pause paused
quietly campaign end ended
# A deletion leaves a record of its own.
create gone --owner label
quietly campaign delete gone --request-id gone

create capped --owner label --display-name "Spring Single" --daily-cap 1000000.00 --time-zone Europe/Stockholm --hold 1h
for _ in 1 2 3; do stream BILLED "$(claim capped --hold-out-share 0.25)" --new-listener; done
held_out=$(claim capped --hold-out --hold-out-share 0.25)
stream RECORDED "$held_out"
expect RECORDED outcome "$(claim capped --hold-out --hold-out-share 0.25)" --kind skip --length 1s --last
quietly campaign update capped --daily-cap 2000000.00
quietly campaign pause capped
quietly track block u-running --reason "rights dispute"
bound=$(andante access token create indie --role reader --owner indie | pick 'it["token"]')

# The owner `north` has terms, credit, a block, tracks in the register, an opt-in, and a campaign with a barred track.
cat >tracks.csv <<'CSV'
track_id,title,artist,isrc,owner,eligible,ineligible_reason
n-1,Midnight Sun,Åsa Lind,SEABC2700001,north,yes,
n-2,Low Tide,Åsa Lind,SEABC2700002,north,yes,
n-3,Drift,Bo Ek,SEABC2700003,north,yes,
n-4,Echo,Bo Ek,SEABC2700004,north,no,sample not cleared
CSV
quietly track import tracks.csv
quietly cluster settings --set listener_cap=300 --set listener_cost_limit=0.5 --set balance_after_ms=1h
quietly owner set-terms --default --set min-price=0.005
quietly owner set-terms north --set own-tracks-only=true --set max-opt-in-tracks=10
quietly owner set-terms north --set credit-limit=100.00
quietly owner pay north 20.00 --reference invoice-1
quietly campaign create barred --owner north --track n-1,n-2 --end +365d --budget 50.00 --price 0.02
quietly campaign pause barred
printf 'track_id,owner\nn-2,south\n' >moved.csv
quietly track import moved.csv
first_of barred_tracks barred >/dev/null
quietly opt-in set --track n-1 --owner north --markets SE --yes
quietly opt-in add --track n-3 --owner north --from next-month --yes
quietly track block n-4 --owner north --reason "not cleared"
quietly owner suspend south --reason "invoice overdue"
quietly access token create eraser --role privacy
quietly feed read anonymous --omit-listeners

# The closed month keeps the former names of its campaign and its track.
quietly campaign update past --display-name "Second Name"
printf 'track_id,title\nt-past,Second Title\n' >renamed.csv
quietly track import renamed.csv
# The journal of `west` gets terms, a suspension that has ended, and payments. One is corrected, and another cancelled below.
quietly owner add west --set credit-limit=40.00 --set max-opt-in-tracks=10
quietly owner suspend west --reason "invoice overdue"
quietly owner reinstate west
quietly owner pay west 10.00 --reference kept
quietly owner pay west 50.00 --reference corrected
quietly owner pay west 5.00 --reference corrected --correct
quietly owner pay west 8.00 --reference cancelled
# Its opt-in gets a stop from a block, and has a track that was withdrawn during a pause.
quietly opt-in set --track w-1,w-2 --owner west --yes
quietly track block w-1 --reason "rights dispute"
carrier=$(andante campaign list --owner west --with-opt-ins | pick '*{c["spec"]["name"] for c in it["campaigns"]} - {"past"}')
# The leader records the stop in the background.
sleep 3
quietly campaign pause "$carrier"
quietly opt-in withdraw --track w-2 --owner west --yes
quietly access token create sales --role seller
quietly cluster settings --set displaced_share_limit=0.4
# Two tokens of a capped campaign come from requests with a history. One of them stays open.
create returning --owner label --frequency-cap 1 --hold 1h
stream BILLED "$(first_of try_with_history returning)"
with_history=$(first_of try_with_history returning)
quietly campaign pause returning
stop TERM

# The last run ends with a crash, so its commands may be only in the log.
start
stream BILLED "$(place running)"
stream BILLED_LATE "$late"
expect REVERSED reverse "$reversed" --reason fraud
quietly adjust note-1 --owner north --charge 7.00 --reason "lost plays"
quietly owner pay west 0 --reference cancelled --correct
andante campaign list >campaigns.json
andante feed read invoices --peek >"$sample.feed.jsonl"
reads=(
    "report --by day --campaign capped" "report --by campaign,track" "report --by arm" "lift capped"
    "campaign changes capped" "track blocked" "access token list" "track blocked --with-owners" "track list" "owner list"
    "report --campaign capped --audience" "feed listener anna" "owner journal west" "owner journal north"
    "owner journal south" "owner journal --default"
)
for i in "${!reads[@]}"; do
    read -ra words <<<"${reads[i]}"
    andante "${words[@]}" >"answer-$i.json"
done
stop KILL

tar --owner=0 --group=0 --numeric-owner -czf "$sample.tar.gz" data
andante debug digest --data-dir data >"$sample.digests.json"
export open settled punctual late reversed unreported held_out bound with_history closed_month carrier
python3 - "${reads[@]}" >"$sample.json" <<'PY'
import json, os, sys

names = ["open", "settled", "punctual", "late", "reversed", "unreported", "held_out", "bound", "with_history"]
content = {f"{name}_token": os.environ[name] for name in names}
content.update({name: os.environ[name] for name in ["closed_month", "carrier"]})
content["campaigns"] = json.load(open("campaigns.json"))
for campaign in content["campaigns"]["campaigns"]:
    if campaign["state"] == "ACTIVE":
        # Its plan advances with the clock, and a node that opens the sample may grant it another allowance at once.
        del campaign["planned_micros"], campaign["ledger"]["open_micros"], campaign["ledger"]["open_allowances"]
content["answers"] = {command: json.load(open(f"answer-{i}.json")) for i, command in enumerate(sys.argv[1:])}
print(json.dumps(content, indent=1))
PY
ls -l "$sample".*

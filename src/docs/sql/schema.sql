-- The columns of the exported files, with the types of DuckDB.
-- A column holds the field of the same name in the API reference, unless a comment says otherwise.

-- See FeedRow.
CREATE TABLE feed (
    shard BIGINT,  -- all rows of a campaign are in one shard
    position BIGINT,  -- positions of rows for other readers are skipped
    kind VARCHAR,  -- in lower case, such as billing
    recorded_at TIMESTAMPTZ,  -- at_ms
    campaign VARCHAR,
    incarnation BIGINT,
    owner VARCHAR,
    counts_plays BOOLEAN,
    amount DECIMAL(18,6),  -- amount_micros in the cluster's currency
    amount_micros BIGINT,
    plays BIGINT,
    settled_micros BIGINT,
    credited_micros BIGINT,
    price_micros BIGINT,
    allowance BIGINT,
    sequence BIGINT,
    listener VARCHAR,
    track_id VARCHAR,
    surface VARCHAR,
    market VARCHAR,
    arm BIGINT,
    issued_at TIMESTAMPTZ,  -- issued_ms
    day DATE,
    event VARCHAR,
    stream_ms BIGINT,
    late BOOLEAN,
    hold_out BOOLEAN,
    reason VARCHAR,
    author VARCHAR,
    changes JSON,  -- a list of objects with field, before and after
    until_position BIGINT,
    placement_id VARCHAR,
    labels VARCHAR,  -- a JSON object
    display_name VARCHAR,
    time_zone VARCHAR,
    entry_id VARCHAR
);

-- See DecisionRecord and BidRecord.
CREATE TABLE decisions (
    decision_id VARCHAR,
    decided_at TIMESTAMPTZ,  -- at_ms
    request_id VARCHAR,
    listener VARCHAR,
    surface VARCHAR,
    market VARCHAR,
    model VARCHAR,
    arm BIGINT,
    mode VARCHAR,
    candidate BIGINT,
    track_id VARCHAR,  -- the candidate's entry of track_ids
    relevance DOUBLE,  -- the candidate's entry of relevances
    campaign VARCHAR,
    incarnation BIGINT,
    owner VARCHAR,
    reason VARCHAR,
    score DOUBLE,
    score_without_randomness DOUBLE,
    relevance_needed DOUBLE,
    price_micros BIGINT,
    offer_id VARCHAR,
    allowance BIGINT,
    sequence BIGINT,
    placement_id VARCHAR,
    cutoff DOUBLE,
    boost_needed DOUBLE,
    probability DOUBLE
);

-- See ClaimRecord.
CREATE TABLE claims (
    claimed_at TIMESTAMPTZ,  -- at_ms
    offer_id VARCHAR,
    listener VARCHAR,
    campaign VARCHAR,
    incarnation BIGINT,
    track_id VARCHAR,
    status VARCHAR,
    hold_out BOOLEAN,
    allowance BIGINT,
    sequence BIGINT,
    placement_id VARCHAR,
    measures_lift BOOLEAN,
    hold_out_share DOUBLE
);

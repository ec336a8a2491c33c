-- Scores candidates and takes a token from each winner. ARGV: placements wanted, then each track and its relevance.
local tracks, scores, bids, placements = {}, {}, {}, {}
for i = 1, (#ARGV - 1) / 2 do
    tracks[i] = ARGV[2 * i]
end
for i, name in ipairs(redis.call('HMGET', 'tracks', unpack(tracks))) do
    scores[i] = '0'
    if name then
        local campaign = redis.call('HMGET', name, 'mu', 'value', 'price', 'tokens')
        local score = ARGV[2 * i + 1] * campaign[2] - campaign[1] * campaign[3]
        if score > 0 and tonumber(campaign[4]) > 0 then
            scores[i] = tostring(score)
            bids[#bids + 1] = { score, i, name }
        end
    end
end
table.sort(bids, function(one, other) return one[1] > other[1] end)
for i = 1, math.min(ARGV[1], #bids) do
    local _, candidate, name = unpack(bids[i])
    placements[i] = { candidate, name, redis.call('HINCRBY', name, 'tokens', -1) }
end
return { scores, placements }

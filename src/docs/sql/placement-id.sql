-- The id of a token.
-- The macro placement_id_of gives NULL for a damaged token.
CREATE MACRO id_of_hex(h) AS 'p' || CASE h[1:2] || '/' || length(h)
    WHEN '01/116' THEN h[13:44] || h[49:52]
    WHEN '02/128' THEN h[13:48] || h[65:94]
    WHEN '03/128' THEN h[13:48] || h[65:108] || h[3:4] END;
CREATE MACRO placement_id_of(token) AS
    id_of_hex(lower(hex(try(from_base64(translate(rtrim(token, '='), '-_', '+/') || '==')))));

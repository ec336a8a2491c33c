"""A program that has only generated code and the service configuration: the manual's way for other languages."""

import os
import sys
from pathlib import Path

import grpc

from andante.v1.campaign_pb2 import GetCampaignRequest
from andante.v1.campaign_pb2_grpc import CampaignServiceStub
from andante.v1.score_pb2 import BuildSlateRequest, Candidate
from andante.v1.score_pb2_grpc import SlateServiceStub

credentials = grpc.ssl_channel_credentials(Path(os.environ["ANDANTE_CA"]).read_bytes())
options = [
    ("grpc.service_config", Path(sys.argv[1]).read_text()),
    ("grpc.ssl_target_name_override", "andante"),
]
address = os.environ["ANDANTE_ADDR"].split(",")[0]
token = (("authorization", f"Bearer {os.environ['ANDANTE_TOKEN']}"),)
for compression in (grpc.Compression.NoCompression, grpc.Compression.Gzip):
    with grpc.secure_channel(address, credentials, options, compression) as channel:
        answer = CampaignServiceStub(channel).GetCampaign(GetCampaignRequest(name="spring-ep"), metadata=token)
        candidates = [Candidate(track_id="nl-01", relevance=0.9)]
        request = BuildSlateRequest(listener_id="anna", surface="radio", market="SE", candidates=candidates)
        request.slate_length = 1
        tracks = SlateServiceStub(channel).BuildSlate(request, metadata=token).tracks
        print(answer.campaign.spec.name, len(tracks))

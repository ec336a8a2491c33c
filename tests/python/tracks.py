"""The track register, against mock nodes."""

from mocks import DEADLINE_S, LOST, Asyncio, Blocking

import andante
from andante.v1 import track_pb2 as messages


class Tracks(Blocking):
    def test_every_field_of_an_update_has_a_key(self):
        fields = [field.name for field in messages.TrackUpdate.DESCRIPTOR.fields]
        self.assertEqual(list(andante.TrackFields.__annotations__), fields)

    def test_many_tracks_take_several_calls_and_a_failure_keeps_its_position(self):
        def stored(request, _):
            return messages.PutTracksResponse(created=len(request.tracks) - 1, failures=[{"index": 1}])

        client, requests = self.serve(LOST, stored)
        tracks = ({"track_id": f"t{number}", "eligible": False} for number in range(2_005))
        result = client.put_tracks(tracks, deadline_s=DEADLINE_S)
        self.assertEqual((result.created, [failure.index for failure in result.failures]), (2_003, [1, 2_001]))
        first = requests[0].tracks[0]
        self.assertEqual((first.HasField("eligible"), first.HasField("title")), (True, False))

    def test_the_result_has_what_each_call_stops(self):
        first = messages.PutTracksResponse(stopped=[{"campaign": "a"}], stopped_is_incomplete=True)
        client, _ = self.serve(first, messages.PutTracksResponse(stopped=[{"campaign": "b"}]))
        result = client.put_tracks({"track_id": f"t{number}"} for number in range(2_005))
        self.assertEqual([one.campaign for one in result.stopped], ["a", "b"])
        self.assertTrue(result.stopped_is_incomplete)

    def test_a_list_goes_on_after_an_empty_page(self):
        pages = messages.ListTracksResponse(next_page_token="m"), messages.ListTracksResponse(tracks=[{"title": "x"}])
        client, requests = self.serve(*pages)
        self.assertEqual([track.title for track in client.list_tracks(eligible=False)], ["x"])
        self.assertEqual([(one.page_token, one.HasField("eligible")) for one in requests], [("", True), ("m", True)])

    def test_one_id_is_not_taken_for_a_list_of_letters(self):
        client, _ = self.serve(messages.GetTracksResponse(tracks=[{"track_id": "nl-01"}]))
        self.assertEqual(list(client.get_tracks(["SE-ABC-27-00001"])), ["nl-01"])
        with self.assertRaisesRegex(TypeError, "list of strings"):
            client.remove_tracks("nl-01")


class AsyncTracks(Asyncio, Tracks):
    pass

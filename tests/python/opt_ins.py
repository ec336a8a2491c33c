"""Selections, against mock nodes."""

from mocks import DEADLINE_S, LOST, Asyncio, Blocking

from andante.v1 import opt_in_pb2 as messages


class OptIns(Blocking):
    def test_a_large_change_is_sent_in_parts_and_repeated_whole(self):
        client, requests = self.serve(LOST, messages.ChangeSelectionResponse(difference={"changed_count": 2_001}))
        tracks = (f"track-{number}" for number in range(2_001))
        difference = client.change_selection("replace", tracks, markets=[], deadline_s=DEADLINE_S)
        self.assertEqual((difference.changed_count, requests[0]), (2_001, requests[1]))
        self.assertEqual([len(request.tracks) for request in requests[0]], [0, 1_000, 1_000, 1])
        expected = messages.SelectionChange(action="SELECTION_ACTION_REPLACE", markets={}, track_count=2_001)
        self.assertEqual(requests[0][0].change, expected)

    def test_tracks_can_have_artists_but_cannot_be_one_string(self):
        client, requests = self.serve(messages.ChangeSelectionResponse())
        client.change_selection("add", {"a": "Zinc Meadow"}, owner="north")
        self.assertEqual(list(requests[0][1].tracks), [messages.OptInTrack(track="a", artist="Zinc Meadow")])
        with self.assertRaisesRegex(TypeError, "tracks must be a list"):
            client.withdraw_tracks("abc")

    def test_an_export_joins_its_pages_and_keeps_a_warning_of_any_page(self):
        first = messages.ExportOptInsResponse(records=[{"track_id": "a"}], next_page_token="2", may_be_incomplete=True)
        client, requests = self.serve(first, messages.ExportOptInsResponse(records=[{"track_id": "b"}]))
        export = client.export_opt_ins("last-month")
        self.assertEqual([record.track_id for record in export.records], ["a", "b"])
        self.assertEqual((export.may_be_incomplete, export.next_page_token, requests[1].page_token), (True, "", "2"))

    def test_a_list_follows_its_pages(self):
        first = messages.ListSelectedTracksResponse(tracks=[{"track_id": "a"}], next_page_token="a")
        client, _ = self.serve(first, messages.ListSelectedTracksResponse(tracks=[{"track_id": "b"}]))
        self.assertEqual([track.track_id for track in client.list_selected_tracks()], ["a", "b"])


class AsyncOptIns(Asyncio, OptIns):
    pass
